//! Users and groups, a page at a time.

use serde::Deserialize;
use serde_json::{Value, json};
use tonic::{Request, Status};

use super::tables::{PAGE_ROWS, TableQuery};
use crate::AdminService;
use crate::pb::{self, admin_server::Admin};

#[derive(Deserialize)]
pub(super) struct UserQuery {
    #[serde(flatten)]
    table: TableQuery,
    /// Empty: all users.
    #[serde(default)]
    group: String,
}

pub(super) async fn users(service: &AdminService, query: UserQuery) -> Result<Value, Status> {
    let list = async |page: usize| {
        let request = pb::ListUsersRequest {
            filter: query.table.filter.trim().to_owned(),
            group: query.group.clone(),
            skip: u32::try_from(page.saturating_mul(PAGE_ROWS)).unwrap_or(u32::MAX),
            limit: Some(PAGE_ROWS as u32),
        };
        Ok::<_, Status>(service.list_users(Request::new(request)).await?.into_inner())
    };
    let mut found = list(query.table.page).await?;
    let existing_page = query.table.existing_page(found.total as usize);
    if existing_page != query.table.page {
        found = list(existing_page).await?;
    }
    Ok(query.table.page_json(found.users, found.total as usize))
}

pub(super) async fn groups(service: &AdminService, query: &TableQuery) -> Result<Value, Status> {
    let mut groups =
        service.list_groups(Request::new(pb::ListGroupsRequest {})).await?.into_inner().groups;
    groups.retain(|group| query.matches(|| [group.name.clone()]));
    let row = |group: &pb::Group| json!({ "name": group.name, "members": group.members.len() });
    Ok(query.page_json(query.items_on_page(&groups).map(row).collect(), groups.len()))
}
