//! Derives a node's capabilities from its engine. Operations can require them by name.

use std::collections::BTreeSet;

use longshore_core::membership::{CAPABILITIES_MAX, CAPABILITY_BYTES_MAX};
use longshore_model::operations::BuildKit;
use longshore_model::operations::placement::arch_of_go;

use super::EngineInfo;

/// The runtime that NVIDIA_RUNTIME's container toolkit registers with the engine.
const NVIDIA_RUNTIME: &str = "nvidia";
/// Part of the names of GPUs under the Container Device Interface, such as `nvidia.com/gpu=0`.
/// These GPUs need no special runtime.
const CDI_GPU: &str = "/gpu=";

impl EngineInfo {
    /// Returns `os:linux`, `arch:amd64`, `storage-driver:overlay2`, `cgroup:v2`, `runtime:NAME` for
    /// each runtime, `gpu` if there is one, and `buildkit:23.0` if the engine can build what Engine
    /// 23.0 can. Leaves out names with spaces, names that are too long, and runtimes beyond the
    /// limit.
    ///
    /// An engine that keeps images in containerd calls the same storage driver `overlayfs`. It gets
    /// `storage-driver:overlay2` as well.
    pub fn capabilities(&self) -> BTreeSet<String> {
        let has_gpu = self.runtimes.iter().any(|runtime| runtime == NVIDIA_RUNTIME)
            || self.devices.iter().any(|device| device.contains(CDI_GPU));
        let gpu = has_gpu.then(|| "gpu".to_owned());
        let named = |kind: &str, name: &str| (!name.is_empty()).then(|| format!("{kind}:{name}"));
        let cgroup =
            if self.cgroup_version.is_empty() { String::new() } else { format!("v{}", self.cgroup_version) };
        let overlay2 = (self.storage_driver == "overlayfs").then(|| "storage-driver:overlay2".to_owned());
        let general = [
            gpu,
            overlay2,
            named("os", &self.os),
            named("arch", arch_of_go(&self.arch)),
            named("storage-driver", &self.storage_driver),
            named("cgroup", &cgroup),
        ];
        let buildkits = BuildKit::of_engine(&self.version).filter(|_| self.os == "linux");
        let buildkits = buildkits.into_iter().flat_map(BuildKit::capabilities);
        let runtimes = self.runtimes.iter().filter_map(|runtime| named("runtime", runtime));
        let is_word =
            |name: &String| name.len() <= CAPABILITY_BYTES_MAX && name.bytes().all(|b| b.is_ascii_graphic());
        general
            .into_iter()
            .flatten()
            .chain(buildkits)
            .chain(runtimes)
            .filter(is_word)
            .take(CAPABILITIES_MAX)
            .collect()
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::{ContainerEngine, FakeEngine};

    #[tokio::test]
    async fn capabilities_follow_from_engine_info() {
        let info = FakeEngine::new("fake").info().await.unwrap();
        let common = ["arch:amd64", "os:linux", "storage-driver:overlay2", "buildkit:20.10"];
        let with = |more: &[&str]| common.iter().chain(more).map(|name| (*name).to_owned()).collect();
        assert_eq!(info.capabilities(), with(&["cgroup:v2", "runtime:runc"]));
        let runtimes = ["io.containerd.runc.v2", "nvidia", "with space", ""].map(str::to_owned).to_vec();
        let info = EngineInfo { runtimes, arch: "x86_64".into(), cgroup_version: String::new(), ..info };
        assert_eq!(info.capabilities(), with(&["gpu", "runtime:io.containerd.runc.v2", "runtime:nvidia"]));
        let newer = EngineInfo { storage_driver: "overlayfs".into(), ..info.clone() }.capabilities();
        assert!(newer.contains("storage-driver:overlay2") && newer.contains("storage-driver:overlayfs"));
        let runtimes = (0..100).map(|i| format!("r{i:03}")).chain(["x".repeat(100)]).collect();
        let devices = vec!["nvidia.com/gpu=0".to_owned()];
        let described = EngineInfo { runtimes: Vec::new(), devices, ..info.clone() }.capabilities();
        assert!(described.contains("gpu"), "{described:?}");
        let many = EngineInfo { runtimes, ..info }.capabilities();
        assert!(many.len() == CAPABILITIES_MAX && many.contains("os:linux") && many.contains("runtime:r000"));
    }
}
