//! Containers, images and volumes of the fake fleet. Not all of its engines answer.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::EngineService;
use crate::types::*;

pub fn container(node: &str, name: &str) -> ContainerView {
    ContainerView {
        node: node.to_owned(),
        id: "ab12".repeat(16),
        name: name.to_owned(),
        image: "nginx:1.27".into(),
        state: ContainerStateView::Running,
        exit_code: None,
        health: None,
        ports: vec!["0.0.0.0:8080->80/tcp".into()],
        created_at_ms: 1_700_000_000_000,
        operation: Some("op-1-2-3".into()),
        run: None,
        unclaimed: false,
        metrics_port: None,
        owner: (name == "web.2").then(|| "ci".to_owned()),
    }
}

fn missing() -> Vec<MissingNode> {
    vec![MissingNode { node: "gamma".into(), why: "the node is dead".into() }]
}

fn stale() -> Vec<StaleNode> {
    let why = "no Docker engine at /run/docker.sock".to_owned();
    vec![StaleNode { node: "beta".into(), as_of_ms: 1_700_000_000_000, why }]
}

#[async_trait]
impl EngineService for FakeFleet {
    async fn list_containers(&self, query: EngineQuery) -> Result<ContainerList, ApiError> {
        self.enter("list_containers", query.on.as_deref().unwrap_or("")).await?;
        let containers = vec![container("alpha", "web.1"), container("beta", "web.2")];
        Ok(ContainerList { containers, stale: stale(), missing: missing() })
    }

    async fn list_images(&self, query: EngineQuery) -> Result<ImageList, ApiError> {
        self.enter("list_images", query.on.as_deref().unwrap_or("")).await?;
        let image = |node: &str| ImageView {
            node: node.to_owned(),
            // Engines can have different ids for the same image.
            id: format!("sha256:{}", if node == "alpha" { "cd" } else { "ef" }.repeat(32)),
            digest: Some(format!("sha256:{}", "ab".repeat(32))),
            tags: vec!["nginx:1.27".into()],
            size_bytes: 3 << 20,
            created_at_ms: 1_700_000_000_000,
        };
        Ok(ImageList { images: vec![image("alpha"), image("beta")], stale: Vec::new(), missing: missing() })
    }

    async fn list_volumes(&self, query: EngineQuery) -> Result<VolumeList, ApiError> {
        self.enter("list_volumes", query.on.as_deref().unwrap_or("")).await?;
        let volume = VolumeView { node: "alpha".into(), name: "data".into(), driver: "local".into() };
        Ok(VolumeList { volumes: vec![volume], stale: Vec::new(), missing: Vec::new() })
    }

    /// Each call is one second after the last one, and the container has used half a processor
    /// since.
    async fn list_usage(&self, query: EngineQuery) -> Result<UsageList, ApiError> {
        self.enter("list_usage", query.on.as_deref().unwrap_or("")).await?;
        let seconds = self.calls().iter().filter(|call| call.starts_with("list_usage")).count() as u64;
        let web = UsageView {
            node: "alpha".into(),
            container: "web.1".into(),
            id: "ab12".repeat(16),
            sampled_at_ms: seconds * 1_000,
            cpu_ns: seconds * 500_000_000,
            memory_bytes: 64 << 20,
            memory_bytes_max: 256 << 20,
            received_bytes: 1 << 10,
            sent_bytes: 2 << 10,
            read_bytes: 3 << 20,
            written_bytes: 4 << 20,
            processes: 5,
        };
        Ok(UsageList { containers: vec![web], missing: Vec::new() })
    }
}
