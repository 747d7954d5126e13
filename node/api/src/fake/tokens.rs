//! The fake fleet's join tokens.

use async_trait::async_trait;

use super::FakeFleet;
use crate::service::TokenService;
use crate::types::*;

#[async_trait]
impl TokenService for FakeFleet {
    async fn create_token(&self, request: TokenCreate) -> Result<TokenCreated, ApiError> {
        self.enter("create_token", &format!("{:?} {:?}", request.ttl_ms, request.uses)).await?;
        let mut state = self.state.lock();
        let info = TokenView {
            id: format!("t{}", state.tokens.len() + 1),
            state: TokenState::Valid,
            uses: 0,
            uses_max: request.uses.unwrap_or(1),
            expires_in_ms: request.ttl_ms.unwrap_or(3_600_000),
        };
        state.tokens.push(info.clone());
        let token = "LSJ1-secret".to_owned();
        let join_command = format!("longshore join --token {token} 10.0.0.1:7400");
        Ok(TokenCreated { token, info, join_command })
    }

    async fn list_tokens(&self) -> Result<Vec<TokenView>, ApiError> {
        self.enter("list_tokens", "").await?;
        Ok(self.state.lock().tokens.clone())
    }

    async fn revoke_token(&self, id: String) -> Result<TokenView, ApiError> {
        self.enter("revoke_token", &id).await?;
        let mut state = self.state.lock();
        let token = state.tokens.iter_mut().find(|token| token.id == id);
        let token =
            token.ok_or_else(|| ApiError::new(ErrorCode::NotFound, format!("there is no token {id}")))?;
        token.state = TokenState::Revoked;
        Ok(token.clone())
    }
}
