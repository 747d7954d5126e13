//! A fake gate. It lets everybody in, unless a test sets another rule.

use std::sync::Arc;

use async_trait::async_trait;
use longshore_model::access::Permission;
use parking_lot::Mutex;

use super::FakeFleet;
use crate::identity::Identity;
use crate::service::{FleetService, Gate};
use crate::types::ApiError;

type Rule = fn(&Identity, Permission) -> Result<(), ApiError>;

#[derive(Debug)]
pub struct FakeGate {
    fleet: Arc<FakeFleet>,
    rule: Rule,
    asked: Mutex<Vec<(Identity, Permission)>>,
}

impl FakeGate {
    pub fn open(fleet: Arc<FakeFleet>) -> Arc<Self> {
        Self::with_rule(fleet, |_, _| Ok(()))
    }

    pub fn with_rule(fleet: Arc<FakeFleet>, rule: Rule) -> Arc<Self> {
        Arc::new(Self { fleet, rule, asked: Mutex::default() })
    }

    /// What the server has asked since the last call.
    pub fn asked(&self) -> Vec<(Identity, Permission)> {
        std::mem::take(&mut self.asked.lock())
    }
}

#[async_trait]
impl Gate for FakeGate {
    async fn admit(&self, who: Identity, need: Permission) -> Result<Arc<dyn FleetService>, ApiError> {
        let verdict = (self.rule)(&who, need);
        self.asked.lock().push((who, need));
        verdict.map(|()| Arc::clone(&self.fleet) as Arc<dyn FleetService>)
    }
}
