//! Embeds the console's static files, which both servers share.

#[derive(Debug, PartialEq)]
pub struct Asset {
    name: &'static str,
    pub content_type: &'static str,
    pub body: &'static str,
}

/// With Trusted Types, not even a bug in a script can cause a key to be rendered as HTML.
pub const POLICY: &str = "\
    Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'\r\n";

macro_rules! assets {
    ($($content_type:literal: $($name:literal),+;)+) => {
        &[$($(Asset {
            name: $name,
            content_type: $content_type,
            body: include_str!(concat!("../../../../src/ticketing_server/web/console/", $name)),
        }),+),+]
    };
}

/// The page comes first.
static ASSETS: &[Asset] = assets! {
    "text/html; charset=utf-8": "index.html";
    "text/css; charset=utf-8": "console.css";
    "image/svg+xml": "icon.svg";
    "text/javascript; charset=utf-8":
        "actions.js", "chart.js", "dom.js", "format.js", "main.js", "parts.js", "server.js",
        "stuck.js", "views.js";
};

pub fn at(path: &str) -> Option<&'static Asset> {
    match path {
        "/" => ASSETS.first(),
        _ => ASSETS[1..]
            .iter()
            .find(|asset| path.strip_prefix("/console/") == Some(asset.name)),
    }
}
