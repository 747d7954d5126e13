//! `longshore cp`: copies files to and from containers, like `docker cp`.
//!
//! The files travel as a tar stream. Only the pieces in flight are held in memory.

mod unpack;

use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use data_encoding::BASE64;
use futures_util::stream;
use tokio::sync::mpsc;

use super::cli_context::CliContext;
use super::error::{CliError, Exit};
use super::output;
use super::streams;
use longshore_api::client::Watch;
use longshore_api::types::{AttachRequest, ExecRequest, FilesView, InputView, OutputStream, OutputView};
use unpack::Target;

/// Maximum size of a piece, and maximum number of pieces in flight.
const PIECE_BYTES: usize = 64 << 10;
const PIECES_MAX: usize = 16;
/// Maximum number of links to follow in a row, as in the kernel.
const LINKS_MAX: usize = 40;
/// Stands for standard input or output, as a tar.
const DASH: &str = "-";

#[derive(Debug, Args)]
pub(in crate::cli) struct CopyArgs {
    /// Local path or CONTAINER:PATH; - reads a tar from standard input
    #[arg(value_name = "FROM")]
    pub(in crate::cli) from: String,
    /// Local path or CONTAINER:PATH; - writes a tar to standard output
    #[arg(value_name = "TO")]
    pub(in crate::cli) to: String,
    /// Only a container on this node
    #[arg(long, value_name = "NODE")]
    pub(in crate::cli) on: Option<String>,
    /// Do not report what was copied
    #[arg(long, short)]
    quiet: bool,
}

/// Splits `CONTAINER:PATH`. `None` for a local path, such as any text that begins with a dot or a
/// slash.
pub(in crate::cli) fn in_container(text: &str) -> Option<(&str, &str)> {
    let (container, path) = text.split_once(':').filter(|_| !text.starts_with(['.', '/']))?;
    (!container.is_empty() && !path.is_empty()).then_some((container, path))
}

fn failed(message: impl Into<String>) -> CliError {
    CliError::new(Exit::Failed, message)
}

pub(in crate::cli) async fn copy(cli: &mut CliContext<'_>, args: CopyArgs) -> Result<(), CliError> {
    let on = args.on.as_deref();
    let (bytes, to) = match (in_container(&args.from), in_container(&args.to)) {
        (Some((container, path)), None) => {
            (fetch(cli, container, on, path, &args.to).await?, args.to.clone())
        }
        (None, Some((container, path))) => {
            (send(cli, &args.from, container, on, path).await?, args.to.clone())
        }
        (Some(_), Some(_)) => {
            return Err(CliError::new(Exit::Usage, "both paths are in containers")
                .hint("copy to this host first, or: longshore cp A:/x - | longshore cp - B:/"));
        }
        (None, None) => {
            return Err(CliError::new(Exit::Usage, "neither path is in a container")
                .hint("write one as CONTAINER:PATH, such as web.1:/etc/hosts"));
        }
    };
    if !args.quiet {
        cli.terminal.report(&format!("copied {} to {to}\n", output::bytes(bytes)));
    }
    Ok(())
}

fn request(files: FilesView, on: Option<&str>) -> AttachRequest {
    let exec = ExecRequest { on: on.map(str::to_owned), ..ExecRequest::default() };
    AttachRequest { exec, terminal: None, files: Some(files) }
}

/// The tar of a file or folder in a container, piece by piece.
struct ArchiveStream {
    watch: Watch<OutputView>,
    bytes: u64,
}

impl ArchiveStream {
    async fn begin(
        cli: &CliContext<'_>,
        container: &str,
        on: Option<&str>,
        path: &str,
    ) -> Result<Self, CliError> {
        let request = request(FilesView::Read { path: path.to_owned() }, on);
        let watch = cli.client.attach(container, &request, stream::empty()).await;
        Ok(Self { watch: watch.map_err(streams::with_list_hint)?, bytes: 0 })
    }

    /// The next piece; `None` after the last one.
    async fn next(&mut self) -> Result<Option<Vec<u8>>, CliError> {
        loop {
            return match self.watch.next().await? {
                Some(OutputView::Piece { stream: OutputStream::Stdout, data, .. }) => {
                    let piece = BASE64.decode(data.as_bytes());
                    let piece =
                        piece.map_err(|error| failed(format!("the node sent a broken piece: {error}")))?;
                    self.bytes += piece.len() as u64;
                    Ok(Some(piece))
                }
                Some(OutputView::Piece { .. }) => continue,
                Some(OutputView::Exit { code: 0 }) => Ok(None),
                Some(OutputView::Exit { .. }) => Err(failed("there is no such file in the container")),
                Some(OutputView::Lost { why, .. }) => Err(failed(why)),
                None => Err(failed("the node stopped before all was copied")),
            };
        }
    }
}

/// Copies from a container. Returns the number of bytes.
async fn fetch(
    cli: &mut CliContext<'_>,
    container: &str,
    on: Option<&str>,
    path: &str,
    to: &str,
) -> Result<u64, CliError> {
    let mut fetched = ArchiveStream::begin(cli, container, on, path).await?;
    if to == DASH {
        while let Some(piece) = fetched.next().await? {
            cli.terminal.print_bytes(&piece)?;
        }
        return Ok(fetched.bytes);
    }
    let target = Target::of(Path::new(to), path.ends_with("/."))?;
    let (pieces, tar) = mpsc::channel::<Vec<u8>>(PIECES_MAX);
    let unpacked = in_thread(move || target.unpack(Pieces { pieces: tar, piece: io::Cursor::default() }));
    while let Some(piece) = fetched.next().await? {
        if pieces.send(piece).await.is_err() {
            // Unpacking has failed. Its error is returned below.
            break;
        }
    }
    drop(pieces);
    unpacked.await.map_err(|_| failed("the files could not be written"))??;
    Ok(fetched.bytes)
}

/// Received pieces, to be read in a thread.
struct Pieces {
    pieces: mpsc::Receiver<Vec<u8>>,
    piece: io::Cursor<Vec<u8>>,
}

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.piece.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            match self.pieces.blocking_recv() {
                Some(piece) => self.piece = io::Cursor::new(piece),
                None => return Ok(0),
            }
        }
    }
}

/// What is at a path of a container.
enum PathKind {
    Folder,
    Nothing,
    Other,
}

/// Follows links from a path in a container. Returns what is at the end, and its path.
async fn follow(
    cli: &CliContext<'_>,
    container: &str,
    on: Option<&str>,
    to: &str,
) -> Result<(PathKind, String), CliError> {
    let mut to = to.to_owned();
    for _ in 0..LINKS_MAX {
        let mut there = ArchiveStream::begin(cli, container, on, &to).await?;
        let Ok(Some(tar)) = there.next().await else { return Ok((PathKind::Nothing, to)) };
        match unpack::link_of(&tar) {
            Some(target) => to = resolve_link(&to, &target),
            None if unpack::begins_with_folder(&tar) => return Ok((PathKind::Folder, to)),
            None => return Ok((PathKind::Other, to)),
        }
    }
    Err(failed(format!("{to}: more than {LINKS_MAX} links in a row, or a loop")))
}

/// The path that a link at `path` points to.
fn resolve_link(path: &str, target: &str) -> String {
    match path.trim_end_matches('/').rsplit_once('/') {
        Some((folder, _)) if !target.starts_with('/') => format!("{folder}/{target}"),
        _ => target.to_owned(),
    }
}

/// The folder in the container that receives the files, and the name of the first file in it.
async fn place(
    cli: &CliContext<'_>,
    container: &str,
    on: Option<&str>,
    from: &Path,
    to: &str,
) -> Result<(String, PathBuf), CliError> {
    let is_content = from.as_os_str().as_encoded_bytes().ends_with(b"/.");
    // `.` and `..` have a name only when they are resolved.
    let named = from.file_name().map(PathBuf::from);
    let own = named.or_else(|| from.canonicalize().ok()?.file_name().map(PathBuf::from));
    let own = if is_content { PathBuf::from(".") } else { own.unwrap_or_else(|| PathBuf::from(".")) };
    let (there, to) = follow(cli, container, on, to).await?;
    let to = to.as_str();
    match there {
        PathKind::Folder => return Ok((to.to_owned(), own)),
        PathKind::Other if is_content => {
            return Err(failed(format!("{to} is not a folder in the container")));
        }
        PathKind::Nothing if is_content => {
            let (folder, name) = to.trim_end_matches('/').rsplit_once('/').unwrap_or((".", to));
            return Ok((
                if folder.is_empty() { "/".to_owned() } else { folder.to_owned() },
                PathBuf::from(name),
            ));
        }
        PathKind::Nothing | PathKind::Other => {}
    }
    if to.ends_with('/') {
        return Err(failed(format!("{to} is not a folder in the container")));
    }
    let (folder, name) = to.rsplit_once('/').unwrap_or((".", to));
    Ok((if folder.is_empty() { "/".to_owned() } else { folder.to_owned() }, PathBuf::from(name)))
}

/// Copies to a container. Returns the number of bytes.
async fn send(
    cli: &mut CliContext<'_>,
    from: &str,
    container: &str,
    on: Option<&str>,
    to: &str,
) -> Result<u64, CliError> {
    let (pieces, tar) = mpsc::channel(PIECES_MAX);
    let (folder, packed) = if from == DASH {
        let mut input = std::mem::replace(&mut cli.terminal.stdin, Box::new(io::empty()));
        let copy = move || io::copy(&mut input, &mut ChunkWriter { pieces, bytes: 0 });
        (to.to_owned(), in_thread(copy))
    } else {
        let path = PathBuf::from(from);
        std::fs::symlink_metadata(&path)
            .map_err(|error| failed(format!("{from} cannot be read: {error}")))?;
        let (folder, name) = place(cli, container, on, &path, to).await?;
        (folder, in_thread(move || pack(&path, &name, ChunkWriter { pieces, bytes: 0 })))
    };
    let input = stream::unfold(tar, async |mut tar: mpsc::Receiver<Vec<u8>>| {
        Some((InputView::Data { data: BASE64.encode(&tar.recv().await?) }, tar))
    });
    let request = request(FilesView::Write { folder: folder.clone() }, on);
    let mut watch = cli.client.attach(container, &request, input).await.map_err(streams::with_list_hint)?;
    loop {
        match watch.next().await? {
            Some(OutputView::Exit { code: 0 }) => break,
            Some(OutputView::Exit { .. }) => {
                return Err(failed(format!("the container has no folder {folder}")));
            }
            Some(OutputView::Lost { why, .. }) => return Err(failed(why)),
            Some(OutputView::Piece { .. }) => {}
            None => return Err(failed("the node stopped before all was copied")),
        }
    }
    let packed = packed.await.map_err(|_| failed("the files could not be read"))?;
    packed.map_err(|error| failed(format!("{from} was copied only in part: {error}")))
}

fn pack(from: &Path, name: &Path, out: ChunkWriter) -> io::Result<u64> {
    let mut tar = tar::Builder::new(out);
    tar.follow_symlinks(false);
    if std::fs::symlink_metadata(from)?.is_dir() {
        tar.append_dir_all(name, from)?;
    } else {
        tar.append_path_with_name(from, name)?;
    }
    Ok(tar.into_inner()?.bytes)
}

/// Sends what a thread writes.
struct ChunkWriter {
    pieces: mpsc::Sender<Vec<u8>>,
    bytes: u64,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let piece = &bytes[..bytes.len().min(PIECE_BYTES)];
        self.pieces.blocking_send(piece.to_vec()).map_err(|_| io::ErrorKind::BrokenPipe)?;
        self.bytes += piece.len() as u64;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs blocking work with files in a thread. Resolves to its result.
#[expect(
    clippy::disallowed_methods,
    reason = "a task that waits for a file would delay the end of the program"
)]
fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> tokio::sync::oneshot::Receiver<T> {
    let (done, result) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || done.send(work()).is_ok());
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_links_resolve_from_their_folder() {
        for (path, target, expected) in [
            ("/bin", "usr/bin", "/usr/bin"),
            ("/a/b/", "../c", "/a/../c"),
            ("/a/b", "/c", "/c"),
            ("b", "c", "c"),
        ] {
            assert_eq!(resolve_link(path, target), expected, "{path} to {target}");
        }
    }

    #[test]
    fn container_paths_are_distinguished_from_local_paths() {
        assert_eq!(in_container("web.1:/etc/hosts"), Some(("web.1", "/etc/hosts")));
        assert_eq!(in_container("web:a:b"), Some(("web", "a:b")));
        for here in ["/a:b", "./web:x", "web", "-", ":/a", "web:"] {
            assert_eq!(in_container(here), None, "{here}");
        }
    }
}
