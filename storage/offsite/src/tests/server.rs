//! Tests against SeaweedFS, which `tests/harness/object_store.py` runs.

#[path = "../../../../tests/src/skips.rs"]
mod skips;

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use futures_util::future::try_join_all;

use super::*;

struct Server {
    script: Child,
    answers: BufReader<ChildStdout>,
    endpoint: String,
}

impl Server {
    fn start() -> Self {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/harness/object_store.py");
        let mut script =
            Command::new("python3").arg(path).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let answers = BufReader::new(script.stdout.take().unwrap());
        let mut server = Self { script, answers, endpoint: String::new() };
        server.endpoint = server.answer();
        server
    }

    fn answer(&mut self) -> String {
        (&mut self.answers).lines().next().expect("the script runs").unwrap()
    }

    fn ask(&mut self, command: &str) -> String {
        writeln!(self.script.stdin.as_ref().unwrap(), "{command}").unwrap();
        self.answer()
    }

    fn connect(&mut self, url: &str, identity: &str) -> Arc<dyn Objects> {
        let file = std::fs::read(self.ask(&format!("credentials {identity}"))).unwrap();
        let location =
            Location { url: url.to_owned(), endpoint: Some(self.endpoint.clone()), ..Location::default() };
        connect(&location, Some(&Credentials::parse(&file).unwrap())).unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // This closes the script's input, at which it stops the server.
        let _ = self.script.wait();
    }
}

/// One test, since the server takes seconds to start.
#[tokio::test]
async fn a_real_server_conforms_and_keeps_a_target() {
    if std::env::var_os("LONGSHORE_TEST_WEED").is_none() {
        return skips::skip("object-store", "LONGSHORE_TEST_WEED does not name SeaweedFS");
    }
    let mut server = Server::start();
    server.ask("bucket plain");
    server.ask("bucket locked lock");

    // More than a page, of objects and of versions. The server takes empty ones while it warms up.
    let objects = server.connect("s3://plain/pages", "admin");
    let keys = Vec::from_iter((0..1010).map(|it| WRITER.session("db").pack(&pack(it).info.digest)));
    for keys in keys.chunks(16) {
        try_join_all(keys.iter().map(|key| objects.put(key, Bytes::new(), PutOptions::default())))
            .await
            .unwrap();
    }
    assert_eq!(Target::new(objects.clone(), OPTIONS).packs("db").await.unwrap().len(), keys.len());
    let listing = Listing { prefix: &WRITER.session("db").packs(), versions: true, ..Listing::default() };
    assert_eq!(conformance::all(&*objects, listing).await.entries.len(), keys.len());

    conformance::plain(&*server.connect("s3://plain/con/form", "admin")).await;
    conformance::plain(&*server.connect("s3://locked/plain", "admin")).await;
    conformance::locked(&*server.connect("s3://locked/versions/", "admin")).await;
    locks::survives_deleting_and_overwriting(server.connect("s3://locked/prod", "admin"), || {}).await;

    // coollabsio/coolify#7779
    let error = Target::new(server.connect("s3://plain", "reader"), OPTIONS).claim().await.unwrap_err();
    assert!(
        error.text.contains("cannot write") && error.text.contains("AccessDenied") && !error.may_pass,
        "{error}"
    );
    let objects = server.connect("s3://plain", "admin");
    assert_eq!(kind(Target::new(objects.clone(), LOCKED).claim().await), Some(ErrorKind::Refused));
    let target = Target::new(objects.clone(), OPTIONS);
    target.claim().await.unwrap();
    upload(&target, "db", 1, [0]).await.unwrap();

    // coollabsio/coolify#9035
    server.ask("revoke admin");
    assert_eq!(kind(upload(&target, "db", 2, [0]).await), Some(ErrorKind::Refused));
}
