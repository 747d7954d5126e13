//! Runs nodes and guards under the limits of their packaged units: see `tests/harness/unit.py`.

use std::ffi::OsString;
use std::path::Path;

use crate::binary::workspace;
use crate::peer::PeerSpec;
use crate::tools::{Tool, have};

/// The words before the command. `places`: for a path in the unit, the one that the test has.
fn wrapper(unit: &str, places: &[(&str, &Path)]) -> Vec<OsString> {
    // Without it the test still runs, but with no filter of system calls. That counts as a skip.
    have(Tool::Systemd);
    // The system's own starts faster than that of a version manager.
    let python = Some("/usr/bin/python3").filter(|path| Path::new(path).exists()).unwrap_or("python3");
    let files = [workspace().join("tests/harness/unit.py"), workspace().join("packaging").join(unit)];
    let places = places.iter().map(|(there, here)| format!("{there}={}", here.display()).into());
    let words = [python.into(), "-S".into()].into_iter().chain(files.map(OsString::from));
    words.chain(places).chain(["--".into()]).collect()
}

/// Lets a peer run as `longshore.service`. `engine_dir`: the folder of its engine.
pub fn as_service(mut spec: PeerSpec, engine_dir: &Path) -> PeerSpec {
    let places = [("/var/lib/longshore", &*spec.data_dir), ("/var/lib/docker", &engine_dir.join("data"))];
    spec.wrapper.extend(wrapper("longshore.service", &places));
    spec
}

/// The words before the command of a guard.
pub fn guard_wrapper(data_dir: &Path) -> Vec<OsString> {
    wrapper("longshore-guard.service", &[("/var/lib/longshore", data_dir)])
}
