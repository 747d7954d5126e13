//! Files of the fake's containers. They contain only what was copied into them.

use std::io::Read;

use tar::{Archive, Builder, EntryType, Header};

use super::super::{EngineError, Input, InputSource, NO_SUCH_FILE, Output, OutputSink, Stream};
use super::{FakeEngine, interrupted};

/// Folders that exist in every image.
const FOLDERS: [&str; 3] = ["", "/bin", "/tmp"];

fn invalid_tar(error: std::io::Error) -> EngineError {
    EngineError::Refused { detail: format!("invalid tar: {error}") }
}

impl FakeEngine {
    /// Outputs a file as a tar. For a folder, the tar has only an entry for the folder itself.
    pub(super) async fn read_files(
        &self,
        key: &str,
        path: &str,
        sink: &OutputSink,
    ) -> Result<i64, EngineError> {
        let (content, is_folder) = {
            let state = self.up()?;
            let files = &state.containers.get(key)?.files;
            let below = format!("{}/", path.trim_end_matches('/'));
            (files.get(path).cloned(), files.keys().any(|file| file.starts_with(&below)))
        };
        if content.is_none() && !is_folder {
            return Ok(NO_SUCH_FILE);
        }
        let name = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        let content = content.unwrap_or_default();
        let mut header = Header::new_gnu();
        header.set_entry_type(if is_folder { EntryType::Directory } else { EntryType::Regular });
        header.set_mode(0o755);
        header.set_size(content.len() as u64);
        let mut tar = Builder::new(Vec::new());
        tar.append_data(&mut header, name, &content[..]).map_err(invalid_tar)?;
        let bytes = tar.into_inner().map_err(invalid_tar)?.into();
        sink.send(Output { stream: Stream::Stdout, bytes }).await.map_err(|_| interrupted())?;
        Ok(0)
    }

    pub(super) async fn write_files(
        &self,
        key: &str,
        folder: String,
        mut input: InputSource,
    ) -> Result<i64, EngineError> {
        if !FOLDERS.contains(&folder.trim_end_matches('/')) {
            return Ok(NO_SUCH_FILE);
        }
        let mut tar = Vec::new();
        while let Some(Input::Bytes(bytes)) = input.recv().await {
            tar.extend(bytes);
        }
        let mut files = Vec::new();
        for entry in Archive::new(&tar[..]).entries().map_err(invalid_tar)? {
            let mut entry = entry.map_err(invalid_tar)?;
            let path =
                format!("{}/{}", folder.trim_end_matches('/'), entry.path().map_err(invalid_tar)?.display());
            let mut content = Vec::new();
            entry.read_to_end(&mut content).map_err(invalid_tar)?;
            if entry.header().entry_type() == EntryType::Regular {
                files.push((path, content));
            }
        }
        self.change(|state, _| {
            state.containers.get_mut(key)?.files.extend(files);
            Ok(0)
        })
    }
}
