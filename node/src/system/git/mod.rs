//! Fetches a commit with the system's `git`, and deploys it with this program's own client.
//!
//! Each attempt has a new folder, so a force push or a killed fetch leaves nothing in the way. The
//! client is a process of its own, so no file can block the node or take its memory.
//!
//! Must never: use the keys, the configuration or the variables of the node's user.

mod child;
mod links;

use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use data_encoding::BASE64;
use futures_util::future::BoxFuture;
use longshore_api::listener::UnixApiListener;
use longshore_core::Runtime;
use longshore_model::projects::Repository;
use zeroize::Zeroizing;

use crate::ports::{CommitDeploy, GitAccess, GitError, GitHead, GitRemotes};

/// Git runs it with a shell, in the folder of the attempt.
const SSH: &str = "ssh -F /dev/null -o BatchMode=yes -o ConnectTimeout=10 -o ServerAliveInterval=10 -o LogLevel=ERROR \
    -o IdentitiesOnly=yes -o IdentityAgent=none -o IdentityFile=key -o UserKnownHostsFile=known_hosts \
    -o UpdateHostKeys=no -o CheckHostIP=no -o StrictHostKeyChecking=accept-new";
const SETTINGS: [(&str, &str); 5] = [
    ("GIT_ALLOW_PROTOCOL", "ssh:https:http"),
    ("GIT_CONFIG_NOSYSTEM", "1"),
    ("GIT_DIR", "objects.git"),
    ("GIT_SSH_COMMAND", SSH),
    ("GIT_TERMINAL_PROMPT", "0"),
];

/// See the module's docs.
pub(super) struct SystemGit {
    folder: PathBuf,
}

/// The folder of one attempt. It goes when this is dropped.
struct Attempt<'a> {
    folder: PathBuf,
    access: &'a GitAccess,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let folder = self.folder.clone();
        Runtime::run_task("remove a checkout", async {
            drop(Runtime::blocking(|| std::fs::remove_dir_all(folder)).await)
        });
    }
}

fn reference(repository: &Repository) -> String {
    repository.branch.as_ref().map_or_else(|| "HEAD".to_owned(), |branch| format!("refs/heads/{branch}"))
}

/// Without what editors add. ssh refuses a key with CRLF, or without a last line end.
fn clean_key(key: &[u8]) -> Zeroizing<String> {
    Zeroizing::new(String::from_utf8_lossy(key).replace(['\r', '\u{feff}'], "").trim().to_owned() + "\n")
}

fn explain(ended: &child::Ended) -> String {
    let has = |text| ended.stderr.contains(text);
    let first = ended.stderr.lines().map(str::trim).find(|line| !line.is_empty()).unwrap_or("git was killed");
    if ended.code == Some(127) || has("ssh: not found") {
        "git or ssh is missing; install git and openssh-client on all hosts".to_owned()
    } else if has("Host key verification failed") {
        "the host key of the Git server has changed; if you trust the new one, unfollow the project and follow again".to_owned()
    } else if has("Permission denied (") || has("could not read Username") || has("Authentication failed") {
        "the Git server refuses access; --key-secret names a secret with a deploy key that has no passphrase, or with USER:TOKEN".to_owned()
    } else {
        first.trim_start_matches("fatal: ").to_owned()
    }
}

impl SystemGit {
    pub(super) fn new(data_dir: &Path) -> Self {
        let folder = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()).join("git");
        // What a killed node has left.
        let _ = std::fs::remove_dir_all(&folder);
        Self { folder }
    }

    fn begin<'a>(&self, access: &'a GitAccess) -> io::Result<Attempt<'a>> {
        // The path of its socket is no longer than that of the node's own.
        let attempt =
            Attempt { folder: self.folder.join(format!("{:08x}", Runtime::random_u64() as u32)), access };
        DirBuilder::new().recursive(true).mode(0o700).create(&attempt.folder)?;
        attempt.write("known_hosts", access.known_hosts.as_bytes())?;
        access.key.iter().try_for_each(|key| attempt.write("key", clean_key(key).as_bytes()))?;
        Ok(attempt)
    }
}

impl Attempt<'_> {
    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(self.folder.join(name))?
            .write_all(bytes)
    }

    async fn git(&self, arguments: &[&str]) -> io::Result<String> {
        let mut git = child::command("git", &self.folder);
        git.envs(SETTINGS).envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        if let Some(key) = self.access.key.as_ref().filter(|_| self.access.repository.url.starts_with("http"))
        {
            let key = clean_key(key);
            if key.trim().contains('\n') || !key.contains(':') {
                return Err(io::Error::other("over HTTPS, the secret of --key-secret must have USER:TOKEN"));
            }
            git.env("LOGIN", format!("Authorization: Basic {}", BASE64.encode(key.trim().as_bytes())));
            git.args(["--config-env=http.extraHeader=LOGIN", "-c", "http.followRedirects=false"]);
        }
        git.args(["-c", "core.hooksPath=/dev/null", "-c", "maintenance.auto=false"]).args(arguments);
        let ended = child::run(git).await?;
        if ended.code == Some(0) { Ok(ended.stdout) } else { Err(io::Error::other(explain(&ended))) }
    }

    async fn head(&self) -> io::Result<GitHead> {
        let (repository, wanted) = (&self.access.repository, reference(&self.access.repository));
        let listed = self.git(&["ls-remote", "--", &repository.url, &wanted]).await?;
        let Some((commit, _)) =
            listed.lines().filter_map(|line| line.split_once('\t')).find(|(_, name)| *name == wanted)
        else {
            let what = repository
                .branch
                .as_ref()
                .map_or_else(|| "default branch".to_owned(), |it| format!("branch {it}"));
            return Err(io::Error::other(format!("the repository has no {what}; name one with --branch")));
        };
        Ok(GitHead {
            commit: commit.to_owned(),
            known_hosts: std::fs::read_to_string(self.folder.join("known_hosts"))?,
        })
    }

    /// Returns its folder, from which Compose's rule derives the name of the project.
    async fn check_out(&self, CommitDeploy { project, commit, .. }: &CommitDeploy) -> io::Result<PathBuf> {
        let (repository, tree) = (&self.access.repository, format!("files/{project}"));
        self.git(&["init", "--quiet", "--bare", "--template="]).await?;
        self.git(&[
            "fetch",
            "--quiet",
            "--depth=1",
            "--no-tags",
            "--",
            &repository.url,
            &reference(repository),
        ])
        .await?;
        if self.git(&["rev-parse", "FETCH_HEAD"]).await?.trim() != commit {
            return Err(io::Error::other(
                "the branch has moved during the fetch; the next look finds that commit",
            ));
        }
        DirBuilder::new().recursive(true).mode(0o755).create(self.folder.join(&tree))?;
        self.git(&["--work-tree", &tree, "checkout", "--quiet", "--force", "FETCH_HEAD"]).await?;
        self.folder.join(tree).canonicalize()
    }

    /// The inner error is the commit's own.
    async fn deploy(&self, deploy: CommitDeploy) -> io::Result<Result<(), String>> {
        let (root, repository, socket) =
            (self.check_out(&deploy).await?, &self.access.repository, self.folder.join("s"));
        let searched = root.clone();
        if let Some(link) = Runtime::blocking(move || links::first_leaving(&searched)).await?? {
            return Ok(Err(format!("{} is a link that leaves the repository; remove it", link.display())));
        }
        // The file may have been replaced by a later release.
        let mut client = child::command(format!("/proc/{}/exe", std::process::id()), &root);
        client.arg("--host").arg(&socket).args(["up", "--detach", "--prune", "--within"]).arg(&root);
        client.args(repository.files.iter().map(|file| format!("--file={file}")));
        client.args(repository.profiles.iter().map(|profile| format!("--profile={profile}")));
        client.args(repository.overrides_name.then(|| format!("--project={}", deploy.project)));
        if let Some(variables) = &deploy.variables {
            self.write("env", variables)?;
            client.arg("--env-file").arg(self.folder.canonicalize()?.join("env"));
        }
        (deploy.serve)(Box::new(UnixApiListener::bind(&socket).map_err(io::Error::other)?));
        let ended = child::run(client).await?;
        let said = ended
            .stderr
            .lines()
            .filter_map(|line| line.strip_prefix("error: ").or(line.strip_prefix("hint: ")));
        let why = Vec::from_iter(said).join("; ").replace(&*root.to_string_lossy(), ".");
        match ended.code {
            Some(0) => Ok(Ok(())),
            Some(2 | 3) => Ok(Err(why)),
            _ if why.is_empty() => Err(io::Error::other("the process that reads the compose file has died")),
            _ => Err(io::Error::other(why)),
        }
    }
}

impl GitRemotes for SystemGit {
    fn head<'a>(&'a self, access: &'a GitAccess) -> BoxFuture<'a, Result<GitHead, String>> {
        let head = async { self.begin(access)?.head().await };
        Box::pin(async { head.await.map_err(|error| error.to_string()) })
    }

    fn deploy<'a>(
        &'a self,
        access: &'a GitAccess,
        deploy: CommitDeploy,
    ) -> BoxFuture<'a, Result<(), GitError>> {
        let deployed = async { self.begin(access)?.deploy(deploy).await };
        Box::pin(async {
            deployed.await.map_err(|error| GitError::Passing(error.to_string()))?.map_err(GitError::Lasting)
        })
    }
}
