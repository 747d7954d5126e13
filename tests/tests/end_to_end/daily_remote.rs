//! Deploys from a laptop over ssh, from a Git repository over ssh, and of newer images.

use std::net::{TcpListener, TcpStream};

use longshore_tests::cli::{CommandOutput, Running};
use longshore_tests::hosts::Hosts;
use longshore_tests::peer::Start;
use longshore_tests::protected::start_guard;
use longshore_tests::tools::{Tool, have};
use longshore_tests::{eventually, machine};

use super::daily::{WAIT, shell};

const SITE: &str = r#"services:
  web:
    image: ${IMAGE}
    command: [sh, -c, "trap 'exit 0' TERM; httpd -f -h /w & wait"]
    volumes: ["./pages:/w:ro", "data:/data"]
    ports: ["8080:80"]
    deploy: {update_config: {monitor: 1s}}
volumes: {data: {}}
"#;
const COMMIT: &str = "git add -A && git -c user.name=ci -c user.email=ci@example commit -qm change";
const ADD_SUBMODULE: &str = "git -c protocol.file.allow=always submodule --quiet add";

/// In the network of the first host, with a new host key.
fn sshd(hosts: &Hosts) -> Running {
    let (folder, ip) = (hosts.fleet.sandbox.dir(), hosts.engines.address(0));
    shell(hosts, folder, "mkdir -p /run/sshd; rm -f host_key; ssh-keygen -qt ed25519 -N '' -f host_key").ok();
    let settings = format!(
        "ListenAddress {ip}\nHostKey {0}/host_key\nAuthorizedKeysFile {0}/key.pub\nStrictModes no\nPidFile none\nAuthenticationMethods publickey\n",
        folder.display()
    );
    let mut command = hosts.within(0, "/usr/sbin/sshd");
    command.args(["-D", "-e", "-f"]).arg(hosts.write("sshd_config", &settings));
    let running = Running::start(command);
    eventually("sshd", WAIT, || TcpStream::connect((ip, 22)).is_ok());
    running
}

/// The folder `site` with [`SITE`], and a key for the first host.
struct Laptop<'a>(&'a Hosts);

impl<'a> Laptop<'a> {
    fn of(hosts: &'a Hosts) -> Self {
        let home = hosts.fleet.sandbox.dir().display();
        let options = format!(
            "-F /dev/null -i {home}/key -o UserKnownHostsFile={home}/known -o StrictHostKeyChecking=accept-new"
        );
        hosts.write("bin/ssh", &format!("#!/bin/sh\nexec /usr/bin/ssh {options} \"$@\"\n"));
        hosts.write("site/pages/index.html", "one");
        hosts.write("site/compose.yaml", SITE);
        Self(hosts).sh("chmod +x ../bin/ssh; ssh-keygen -qt ed25519 -N '' -f ../key").ok();
        Self(hosts)
    }

    fn address(&self) -> String {
        format!("ssh://root@{}{}", self.0.engines.address(0), self.0.fleet.peers[0].socket().display())
    }

    /// Talks to the node's socket.
    fn sh(&self, line: &str) -> CommandOutput {
        let line = format!("IMAGE={}/site:1; {line}", self.0.engines.registry());
        shell(self.0, &self.0.fleet.sandbox.path("site"), &line)
    }

    /// Has only ssh.
    fn remote(&self, line: &str) -> CommandOutput {
        let home = self.0.fleet.sandbox.dir().display();
        self.sh(&format!("unset LONGSHORE_HOST; export XDG_CONFIG_HOME={home} PATH={home}/bin:$PATH; {line}"))
    }

    /// Moves the tag of the image.
    fn publish(&self, number: u32) {
        let (docker, base) = (
            format!("docker -H unix://{}", self.0.engines.socket(0).display()),
            self.0.engines.small_image(),
        );
        let commit = format!("{docker} commit -c 'ENV BUILD={number}' $({docker} create {base} true) $IMAGE");
        self.sh(&format!("{commit} && {docker} push $IMAGE")).ok();
    }
}

#[test]
fn project_goes_from_a_laptop_to_git_and_gets_newer_images() {
    if !have(Tool::Docker) || !have(Tool::Ssh) {
        return;
    }
    let (_machine, hosts) = (machine::lock_shared(), Hosts::of(1, "laptop"));
    let (home, ip, node) =
        (hosts.fleet.sandbox.dir().display(), hosts.engines.address(0), &hosts.fleet.peers[0]);
    let site = Laptop::of(&hosts);
    let (sh, laptop) = (|line: &str| site.sh(line), |line: &str| site.remote(line));
    site.publish(1);
    let url = format!("ssh://root@{ip}{home}/site");
    sh(&format!("git init -q && git remote add origin {url} && {COMMIT}")).ok();
    let (server, silent, _guard) =
        (sshd(&hosts), TcpListener::bind("127.0.0.1:0").unwrap(), start_guard(node));
    let logins = |word| server.stderr().matches(word).count();

    laptop(&format!(
        "longshore context add prod ssh://root@{} {}",
        silent.local_addr().unwrap(),
        site.address()
    ))
    .ok();
    drop(silent);
    laptop("longshore up").ok();
    assert_eq!(logins("Accepted publickey"), 2, "one for each command");
    laptop("\"$0\" logs -f & sleep 3; kill -9 $!").ok();
    eventually("no ssh to stay", WAIT, || logins("Accepted publickey") == logins("Disconnected from user"));

    let other = hosts.fleet.sandbox.spec(9).start(&Start::Init);
    let contexts = format!("{home}/longshore/contexts.toml");
    laptop(&format!(
        "sed -i.good s,{},{}, {contexts} && longshore ls",
        node.socket().display(),
        other.socket().display()
    ))
    .fails(1, &["belongs to another fleet"], &["longshore context add"]);
    sh(&format!("mv {contexts}.good {contexts}")).ok();
    drop(other);

    site.publish(2);
    assert!(sh("longshore outdated >&2 && longshore update 2>&1").ok().contains("longshore point restore"));
    assert_eq!(sh("longshore exec web sh -c 'echo $BUILD'").ok(), "2\n");
    assert_eq!(
        sh("longshore rollback >&2 && longshore exec web sh -c 'echo $BUILD'").ok(),
        "1\n",
        "although its tag has moved"
    );

    sh(&format!("longshore follow {url}")).fails(1, &["refuses access"], &["nothing is followed"]);
    sh("longshore secret set key < ../key && echo IMAGE=$IMAGE | longshore secret set env").ok();
    sh(&format!("longshore follow {url} --key-secret key --env-secret env")).ok();
    let before = hosts.processes();
    site.publish(3);
    // The deploy uses neither this link nor this submodule, which has a local path.
    sh(&format!("git init -q ../theme && cd ../theme && printf dark > style && {COMMIT}")).ok();
    sh(&format!("ln -s /usr/bin/python3 python && {ADD_SUBMODULE} {home}/theme tools")).ok();
    sh(&format!("echo text > README && {COMMIT} && longshore sync")).ok();
    for (mistake, said) in [
        ("ln -s /etc pages/etc", "pages/etc is a link that leaves"),
        ("sed -i s,./pages,./tools, compose.yaml", "the submodule tools: its URL is a local path"),
        ("echo '[' >> compose.yaml", "compose.yaml:"),
        ("sed -i s,./pages,../../key, compose.yaml", "outside the repository"),
    ] {
        sh(&format!("{mistake} && {COMMIT} && longshore sync site")).fails(1, &[said], &[]);
        sh("git reset -q --hard HEAD^").ok();
    }
    assert_eq!(hosts.processes(), before);
    // The server dies in the middle of a fetch.
    hosts.write("cut", "command=\"eval $SSH_ORIGINAL_COMMAND | dd bs=1 count=2000 status=none\" ");
    sh(&format!(
        "head -c 99999 /dev/urandom > noise && {COMMIT}; cd ..; mv key.pub whole; cat cut whole > key.pub"
    ))
    .ok();
    sh("longshore sync").fails(1, &["cannot deploy its newest commit"], &[]);
    sh("mv ../whole ../key.pub").ok();
    sh(&format!("{ADD_SUBMODULE} {home}/theme pages/theme")).ok();
    sh("git config --file .gitmodules submodule.pages/theme.url ../theme").ok();
    sh(&format!("echo two > pages/index.html && {COMMIT} --amend")).ok();
    eventually("the new commit to serve", WAIT, || hosts.get(0, 8080, "/").as_deref() == Ok("two"));
    eventually("its submodule to serve", WAIT, || {
        hosts.get(0, 8080, "/theme/style").as_deref() == Ok("dark")
    });
    eventually("its deploy to end", WAIT, || !sh("longshore history").ok().contains("under way"));
    let guarded = "    x-longshore: {routes: [{domain: site.test, allow: [192.0.2.0/24]}]}";
    sh(&format!("sed -i '/ports:/a\\{guarded}' compose.yaml && {COMMIT} && longshore sync")).ok();
    sh(&format!("sed -i 's/, allow: [^}}]*//' compose.yaml && {COMMIT} && longshore sync")).ok();
    assert!(sh("longshore events").ok().contains("site: site.test loses its `allow`"));
    sh("longshore stop >/dev/null 2>&1 && longshore sync").fails(5, &["web is stopped"], &[]);
    sh("longshore up >/dev/null 2>&1 && longshore sync").fails(5, &["longshore resume site"], &[]);

    drop(server);
    let _other = sshd(&hosts);
    sh("longshore resume").fails(1, &["host key of the Git server has changed"], &[]);
    laptop("longshore ls").fails(1, &["host key", "has changed"], &["ssh-keygen -R"]);
    assert_eq!(hosts.get(0, 8080, "/").as_deref(), Ok("two"));
}

#[test]
fn update_without_a_point_needs_consent_and_thirty_services_need_one_login() {
    if !have(Tool::Docker) || !have(Tool::Ssh) {
        return;
    }
    let (_machine, hosts) = (machine::lock_shared(), Hosts::of(1, "consent"));
    let laptop = Laptop::of(&hosts);
    let media = hosts.write("media/picture", "").with_file_name("");
    let idle = (0..29).map(|it| format!("  idle{it}: {{image: '${{IMAGE}}', deploy: {{replicas: 0}}}}\n"));
    let file = SITE.replace("data:/data", &format!("{}:/media", media.display()));
    let jobs = "jobs: {purge: {image: '${IMAGE}', triggers: {manual: false, schedule: '@yearly'}}}\n";
    hosts.write(
        "site/compose.yaml",
        &file.replace("volumes: {data: {}}\n", &(String::from_iter(idle) + jobs)),
    );
    laptop.publish(1);
    let server = sshd(&hosts);
    laptop.remote(&format!("longshore --host {} up", laptop.address())).ok();
    assert_eq!(server.stderr().matches("Accepted publickey").count(), 1);

    laptop.sh("longshore deploy run purge").fails(1, &["`manual: false`"], &[]);
    laptop.publish(2);
    let before = hosts.processes();
    let refused = laptop.sh("longshore update web");
    assert!(refused.fails(1, &["no recovery point can hold the folder"], &[]).stderr.contains("--no-point"));
    assert_eq!(hosts.processes(), before);
    assert!(!laptop.sh("longshore health").stdout.contains("source-fails"));
    assert_eq!(
        laptop.sh("longshore update web --no-point >&2 && longshore exec web sh -c 'echo $BUILD'").ok(),
        "2\n"
    );
}
