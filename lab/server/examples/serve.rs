//! Serves the lab with the web files of the source tree, so that they can be edited without a
//! build. Run it from the repository's root. The optional arguments are the port and a course.

use std::borrow::Cow;

use synod_lab_server::Server;
use synod_lab_server::teach::read_course;

fn main() -> std::io::Result<()> {
    let port = std::env::args().nth(1).map_or(Ok(0), |port| port.parse());
    let port = port.map_err(std::io::Error::other)?;
    let course =
        std::env::args().nth(2).map(|path| read_course(path.as_ref(), &synod_lab_systems::all()));
    let course = course.transpose().map_err(std::io::Error::other)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let server = Server::bind(port).await?.with_course(course.unwrap_or_default());
        println!("{}", server.url(""));
        server.serve(synod_lab_systems::all(), read).await;
        Ok(())
    })
}

fn read(path: &str) -> Option<Cow<'static, [u8]>> {
    let path = Some(path).filter(|path| !path.contains(".."))?;
    std::fs::read(format!("lab/server/web/{path}")).ok().map(Cow::Owned)
}
