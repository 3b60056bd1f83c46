//! Adds and removes tokens for the console.

use crate::apply::*;
use crate::command::ConsoleToken;
use crate::state::limits;

impl StateTransition<'_> {
    pub(in crate::apply) fn add_console_token(&mut self, token: &ConsoleToken) -> CommandResult {
        let tokens = &mut self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?.console_tokens;
        if token.name.is_empty() || token.name.len() > limits::TEXT_BYTES {
            return Err(CommandRefusal::InvalidParameter);
        }
        if token.read_only && token.administers {
            return Err(CommandRefusal::InvalidParameter);
        }
        if tokens.iter().any(|other| other.name == token.name) {
            return Err(CommandRefusal::Exists);
        }
        if tokens.len() >= limits::CONSOLE_TOKENS {
            return Err(CommandRefusal::InsufficientResources);
        }
        tokens.push(token.clone());
        Ok(Outcome::Done)
    }

    pub(in crate::apply) fn remove_console_token(&mut self, name: &str) -> CommandResult {
        let tokens = &mut self.state.cluster_mut().ok_or(CommandRefusal::NotFound)?.console_tokens;
        let position = tokens.iter().position(|token| token.name == name);
        tokens.remove(position.ok_or(CommandRefusal::NotFound)?);
        Ok(Outcome::Done)
    }
}
