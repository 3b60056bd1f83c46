//! The files of the page, which are part of the program.

/// The style that the console shares with the pages of `holdfast dev` and `holdfast chaos`.
pub const BASE_STYLE: &str = include_str!("page/base.css");

macro_rules! embedded {
    ($($name:literal),* $(,)?) => { &[$(($name, include_str!(concat!("page/", $name)))),*] };
}

const FILES: &[(&str, &str)] = embedded![
    "index.html",
    "base.css",
    "frame.css",
    "controls.css",
    "charts.css",
    "main.js",
    "api.js",
    "dom.js",
    "format.js",
    "widgets.js",
    "fields.js",
    "attempt.js",
    "dialog.js",
    "treemap.js",
    "views/cluster.js",
    "views/activity.js",
    "views/clients.js",
    "views/shares.js",
    "views/share.js",
    "views/share_form.js",
    "views/users.js",
    "views/groups.js",
    "views/snapshots.js",
    "views/restore.js",
    "views/protection.js",
    "views/space.js",
];

/// The content type and the content of the file with this path of a URL.
pub(super) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let name = if path == "/" { "index.html" } else { path.strip_prefix('/')? };
    let (_, content) = FILES.iter().find(|(known, _)| *known == name)?;
    let content_type = match name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        _ => "text/javascript; charset=utf-8",
    };
    Some((content_type, content))
}
