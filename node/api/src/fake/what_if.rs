//! The fake fleet's forecast: its one host takes a project with it.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::WhatIfService;
use crate::types::*;

#[async_trait]
impl WhatIfService for FakeFleet {
    async fn what_if(&self, query: WhatIfQuery) -> Result<WhatIfReport, ApiError> {
        self.enter("what_if", &query.hosts.unwrap_or_default()).await?;
        let (verdict, summary) =
            (WhatIfVerdict::Findings, "If alpha dies, 1 of 1 projects stops.".to_owned());
        let forecast = Forecast { verdict, summary, hosts: vec!["alpha".to_owned()], ..Forecast::default() };
        Ok(WhatIfReport { verdict, forecasts: vec![forecast], ..WhatIfReport::default() })
    }

    async fn host_losses(&self, query: HostLossQuery) -> Result<Vec<HostLoss>, ApiError> {
        self.enter("host_losses", &query.project.unwrap_or_default()).await.map(|_| Vec::new())
    }

    async fn fleet_scenario(&self) -> Result<FleetScenario, ApiError> {
        self.enter("fleet_scenario", "").await.map(|_| FleetScenario::default())
    }

    async fn what_if_deploy(
        &self,
        project: String,
        _: WhatIfQuery,
        _: DeployRequest,
    ) -> Result<WhatIfReport, ApiError> {
        self.enter("what_if_deploy", &project).await.map(|_| WhatIfReport::default())
    }
}
