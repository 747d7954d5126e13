//! Tests of container logs, commands, input, files and usage.

use std::io::Read;
use std::time::Duration;

use longshore_core::Runtime;
use tokio::sync::mpsc;

use super::super::{
    ContainerState, EngineError, ExecSpec, Input, LogQuery, NO_SUCH_FILE, Output, Process, Stream, Talk,
};
use super::containers::Suite;
use super::scripts::{COPY_INPUT, EXIT_7, MISSING_PROGRAM, STOPS_ON_TERM, WRITES_BOTH, chunk, command};

/// Capacity of output channels.
pub(super) const OUTPUT_CAPACITY: usize = 16;

impl Suite<'_> {
    async fn logs(&self, key: &str, query: &LogQuery) -> Vec<Output> {
        let (sink, mut output) = mpsc::channel::<Output>(OUTPUT_CAPACITY);
        let (logged, all) = tokio::join!(biased; self.engine.logs(key, query, sink), async {
            let mut all = Vec::new();
            while let Some(chunk) = output.recv().await {
                all.push(chunk);
            }
            all
        });
        logged.unwrap_or_else(|error| panic!("cannot read the log of {key}: {error}"));
        all
    }

    /// Waits until a container has written `up` in its given run. From then on its signal handlers
    /// are installed.
    pub(super) async fn wait_until_up(&self, key: &str, run: usize) {
        let (sink, mut output) = mpsc::channel::<Output>(OUTPUT_CAPACITY);
        let query = LogQuery { follow: true, ..LogQuery::default() };
        let is_up = async {
            let mut text = String::new();
            while text.matches("up\n").count() < run {
                let chunk = output.recv().await.expect("the container keeps running");
                text.push_str(&String::from_utf8_lossy(&chunk.bytes));
            }
        };
        tokio::select! {
            biased;
            () = is_up => {}
            ended = self.engine.logs(key, &query, sink) => panic!("the log of {key} ended early: {ended:?}"),
        }
    }

    pub(super) async fn exit_code_and_log_are_available(&self) {
        let id = self.run(&self.container("counts", EXIT_7)).await;
        let ended = self.wait_for_state(&id, ContainerState::Exited { code: 7 }).await;
        assert_eq!(self.listed(&id).await, ended);
        let all = LogQuery::default();
        assert_eq!(text(&self.logs(&id, &all).await, Stream::Stdout), "one\ntwo\nthree\n");
        let last = LogQuery { tail: Some(2), ..all.clone() };
        assert_eq!(text(&self.logs(&id, &last).await, Stream::Stdout), "two\nthree\n");
        let none = LogQuery { tail: Some(0), ..all.clone() };
        assert_eq!(self.logs(&id, &none).await, []);
        let followed = LogQuery { follow: true, ..all.clone() };
        assert_eq!(
            text(&self.logs(&id, &followed).await, Stream::Stdout),
            "one\ntwo\nthree\n",
            "following a stopped container ends at once"
        );
        let long_ago = LogQuery { since_unix_s: 1, ..all.clone() };
        assert_eq!(text(&self.logs(&id, &long_ago).await, Stream::Stdout), "one\ntwo\nthree\n");
        let last_hour = LogQuery { since_unix_s: -3_600, ..all.clone() };
        assert_eq!(text(&self.logs(&id, &last_hour).await, Stream::Stdout), "one\ntwo\nthree\n");
        let later = i64::try_from(ended.created_unix_s).expect("a sane clock") + 1_000_000;
        let later = LogQuery { since_unix_s: later, ..all.clone() };
        assert_eq!(self.logs(&id, &later).await, []);
        Runtime::sleep(Duration::from_millis(2_100)).await;
        let last_second = LogQuery { since_unix_s: -1, ..all.clone() };
        assert_eq!(self.logs(&id, &last_second).await, []);
        let stamped = self.logs(&id, &LogQuery { timestamps: true, ..all }).await;
        for line in text(&stamped, Stream::Stdout).lines() {
            let (at, word) = line.split_once(' ').expect("a time, then the line");
            humantime::parse_rfc3339(at).unwrap_or_else(|error| panic!("{at}: {error}"));
            assert!(["one", "two", "three"].contains(&word), "{line}");
        }
        self.remove(&id).await;
    }

    pub(super) async fn stdout_and_stderr_are_separate(&self) {
        let id = self.run(&self.container("both", WRITES_BOTH)).await;
        self.wait_for_state(&id, ContainerState::Exited { code: 0 }).await;
        let written = self.logs(&id, &LogQuery::default()).await;
        assert_eq!(text(&written, Stream::Stdout), "out\n");
        assert_eq!(text(&written, Stream::Stderr), "err\n");
        self.remove(&id).await;
    }

    pub(super) async fn followed_log_ends_with_the_container(&self) {
        let id = self.run(&self.container("followed", STOPS_ON_TERM)).await;
        let (sink, mut output) = mpsc::channel::<Output>(OUTPUT_CAPACITY);
        let query = LogQuery { follow: true, ..LogQuery::default() };
        let (logged, ()) = tokio::join!(biased; self.engine.logs(&id, &query, sink), async {
            assert_eq!(output.recv().await, Some(chunk(Stream::Stdout, "up\n")));
            self.engine.stop(&id, Some(Duration::from_secs(60))).await.expect("stop");
            assert_eq!(output.recv().await, Some(chunk(Stream::Stdout, "bye\n")));
            assert_eq!(output.recv().await, None);
        });
        logged.expect("the log ends without an error");
        self.remove(&id).await;
    }

    pub(super) async fn signals_reach_running_containers(&self) {
        let id = self.run(&self.container("signalled", STOPS_ON_TERM)).await;
        self.wait_until_up(&id, 1).await;
        self.engine.signal(&id, "SIGCONT").await.expect("it runs");
        self.engine.signal(&id, "SIGKILL").await.expect("it still runs");
        self.wait_for_state(&id, ContainerState::Exited { code: 137 }).await;
        let late = self.engine.signal(&id, "SIGKILL").await;
        assert!(matches!(late, Err(EngineError::NotRunning { .. })), "{late:?}");
        self.remove(&id).await;
    }

    pub(super) async fn dropped_receiver_ends_a_followed_log(&self) {
        let id = self.run(&self.container("unheard", STOPS_ON_TERM)).await;
        let (sink, mut output) = mpsc::channel::<Output>(OUTPUT_CAPACITY);
        let query = LogQuery { follow: true, ..LogQuery::default() };
        let (logged, ()) = tokio::join!(biased; self.engine.logs(&id, &query, sink), async {
            assert_eq!(output.recv().await, Some(chunk(Stream::Stdout, "up\n")));
            drop(output);
        });
        logged.expect("a dropped receiver is no error");
        assert_eq!(self.inspect(&id).await.state, ContainerState::Running);
        self.remove(&id).await;
    }

    pub(super) async fn commands_run_in_running_containers(&self) {
        let id = self.run(&self.container("commands", STOPS_ON_TERM)).await;
        self.wait_until_up(&id, 1).await;
        let (code, output) = self.exec(&id, &command()).await;
        assert_eq!(code.expect("the command starts"), 3);
        assert_eq!(text(&output, Stream::Stdout), "out in /bin\n");
        assert_eq!(text(&output, Stream::Stderr), "err\n");

        let nothing = ExecSpec { command: vec![MISSING_PROGRAM.to_owned()], ..ExecSpec::default() };
        let (error, output) = self.exec(&id, &nothing).await;
        let error = error.expect_err("the program does not exist");
        assert!(matches!(error, EngineError::Refused { .. }) && output.is_empty(), "{error:?} {output:?}");
        assert!(error.to_string().contains(MISSING_PROGRAM), "{error}");

        self.engine.stop(&id, Some(Duration::from_secs(60))).await.expect("stop");
        let (error, _) = self.exec(&id, &command()).await;
        let error = error.expect_err("the container is stopped");
        assert!(matches!(error, EngineError::NotRunning { .. }) && !error.is_transient(), "{error:?}");
        self.remove(&id).await;
        let (error, _) = self.exec(&id, &command()).await;
        assert!(matches!(error, Err(EngineError::NoSuchContainer { .. })), "{error:?}");
    }

    /// Sends more than all buffers hold, including bytes that a terminal would interpret.
    pub(super) async fn input_reaches_the_process(&self) {
        let id = self.run(&self.container("typed", STOPS_ON_TERM)).await;
        self.wait_until_up(&id, 1).await;
        let command = ExecSpec { command: vec![COPY_INPUT.to_owned()], ..ExecSpec::default() };
        let talk = Talk { process: Process::Command(command), terminal: None };
        let typed: Vec<u8> = (0..1_000_000_u32).map(|number| (number % 251) as u8).collect();
        let (input_sender, input) = mpsc::channel(1);
        let (sink, mut output) = mpsc::channel::<Output>(OUTPUT_CAPACITY);
        let (code, (), copied) = tokio::join!(
            biased;
            self.engine.talk(&id, &talk, input, sink),
            async {
                for chunk in typed.chunks(10_000) {
                    input_sender.send(Input::Bytes(chunk.to_vec())).await.expect("the process reads its input");
                }
                drop(input_sender);
            },
            async {
                let mut copied = Vec::new();
                while let Some(chunk) = output.recv().await {
                    copied.extend_from_slice(&chunk.bytes);
                }
                copied
            },
        );
        assert_eq!(code.expect("the process exits when its input ends"), 0);
        assert!(copied == typed, "{} bytes of {} came back", copied.len(), typed.len());
        self.remove(&id).await;
    }

    pub(super) async fn usage_is_reported(&self) {
        let id = self.run(&self.container("used", STOPS_ON_TERM)).await;
        let used = self.engine.usage(&id).await.expect("the container is running");
        assert!(used.memory_bytes > 0 && used.processes > 0, "{used:?}");
        self.remove(&id).await;
        let gone = self.engine.usage(&id).await.expect_err("the container is removed");
        assert!(matches!(gone, EngineError::NoSuchContainer { .. }), "{gone:?}");
    }

    /// Copies a file into a stopped container and out again.
    pub(super) async fn copies_files(&self) {
        let id = self.engine.create(&self.container("files", STOPS_ON_TERM)).await.expect("create");
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(5);
        let mut tar = tar::Builder::new(Vec::new());
        tar.append_data(&mut header, "greeting", &b"hello"[..]).expect("writing to memory succeeds");
        let tar = tar.into_inner().expect("writing to memory succeeds");
        let write = |folder: &str| Process::Write { folder: folder.to_owned() };
        assert_eq!(self.files(&id, write("/bin"), Some(tar.clone())).await.0, 0);
        assert_eq!(self.files(&id, write("/no/such"), Some(tar)).await.0, NO_SUCH_FILE);
        let read = |path: &str| Process::Read { path: path.to_owned() };
        let (code, copied) = self.files(&id, read("/bin/greeting"), None).await;
        let mut archive = tar::Archive::new(&copied[..]);
        let mut entry = archive.entries().expect("a tar").next().expect("a file").expect("a header");
        let mut content = String::new();
        entry.read_to_string(&mut content).expect("text");
        assert_eq!(
            (code, content.as_str(), entry.path().expect("a path").to_str()),
            (0, "hello", Some("greeting"))
        );
        assert_eq!(self.files(&id, read("/bin/farewell"), None).await.0, NO_SUCH_FILE);
        self.remove(&id).await;
    }

    async fn files(&self, key: &str, process: Process, tar: Option<Vec<u8>>) -> (i64, Vec<u8>) {
        let (input_sender, input) = mpsc::channel(1);
        let (sink, mut output) = mpsc::channel::<Output>(OUTPUT_CAPACITY);
        let talk = Talk { process, terminal: None };
        let (code, (), copied) = tokio::join!(
            biased;
            self.engine.talk(key, &talk, input, sink),
            async {
                if let Some(tar) = tar {
                    let _ = input_sender.send(Input::Bytes(tar)).await;
                }
                drop(input_sender);
            },
            async {
                let mut copied = Vec::new();
                while let Some(chunk) = output.recv().await {
                    copied.extend_from_slice(&chunk.bytes);
                }
                copied
            },
        );
        (code.unwrap_or_else(|error| panic!("{:?}: {error}", talk.process)), copied)
    }

    pub(super) async fn exec(
        &self,
        key: &str,
        command: &ExecSpec,
    ) -> (Result<i64, EngineError>, Vec<Output>) {
        let (sink, mut output) = mpsc::channel::<Output>(OUTPUT_CAPACITY);
        tokio::join!(biased; self.engine.exec(key, command, sink), async {
            let mut all = Vec::new();
            while let Some(chunk) = output.recv().await {
                all.push(chunk);
            }
            all
        })
    }
}

/// The text of one stream.
fn text(output: &[Output], of: Stream) -> String {
    let pieces = output.iter().filter(|chunk| chunk.stream == of);
    pieces.map(|chunk| String::from_utf8_lossy(&chunk.bytes).into_owned()).collect()
}
