//! A service's page in the web console.

/// A service's page in the web console: one JavaScript module, embedded in the program.
///
/// Return it from [`Lifecycle::page`](crate::Lifecycle::page). A service without a lifecycle of its
/// own uses [`Hosted::with_page`](crate::Hosted::with_page). The console lists the page while the
/// cluster has the service, shows it at `/#/NAME`, and redirects browsers there from `/NAME`.
///
/// # The module
///
/// Name the file `page.js`. `npm run lint` in `apps/console` checks it. The console calls
/// the default export when the page opens, and again whenever its parameters change. It shows a
/// loading state until the first `show`, and an error state if the function throws. A long page can
/// import [further modules](Self::with_modules).
///
/// ```js
/// import { badge, card, empty, h, header, table } from "/console/kit.js";
///
/// /** @param {import("/console/kit.js").Page} page */
/// export default async function (page) {
///   await page.poll(1000, async () => {
///     /** @type {{id: number, state: string}[]} */
///     const jobs = await page.json("/jobs/list");
///     const rows = jobs.map((job) => [
///       h("a", { href: page.link({ id: job.id }) }, job.id),
///       badge(job.state, "good"),
///     ]);
///     const none = empty("No jobs", "Submit one:", "synod job count a.txt");
///     page.show(header("Jobs"), card(null, table(["Job", "State"], rows, none)));
///   });
/// }
/// ```
///
/// | member of `page` | purpose |
/// |---|---|
/// | `params` | the `URLSearchParams` of `/#/NAME?id=3` |
/// | `link(params)`, `go(params)`, `reload()` | the `href` of this page with other parameters; navigate there; run the function again |
/// | `show(...nodes)` | replace the content; focus, selection and scrolling survive |
/// | `json(path, {method, json})` | request this node and parse the answer. `json` is the body, and implies `POST` |
/// | `request(path, {method, json, body, headers, allow})` | the same, but return the `Response`. Both throw a `RequestError` with `status` and the server's message, unless the status is 2xx or in the list `allow` |
/// | `poll(ms, task)` | await `task` once, then repeat it until the user leaves. Later failures appear in a banner |
/// | `may(kind, name)` | whether the user has this permission on a name of the service, or without `name` on any. Offer only the actions that it allows |
/// | `signal` | an `AbortSignal` that fires when the user leaves |
///
/// | export of `/console/kit.js` | result |
/// |---|---|
/// | `h(tag, attributes, ...children)` | an element. Strings and numbers become text; `null` and `false` are skipped; `onclick` and the like take functions |
/// | `header(title, ...actions)`, `crumbs([[text, href], …, [text]])` | the page's heading, and a trail of links to use as its title |
/// | `card(title, ...children)` | a panel; the title may be `null` |
/// | `table(columns, rows, whenEmpty)` | a column is a title or `{title, numeric, wide}`; phones hide `wide` columns. A row is an array of cells |
/// | `stats([[label, value, note], …])`, `facts([[label, value], …])` | a row of large figures; a list of properties |
/// | `badge(text, tone)`, `notice(tone, ...children)` | a state; a message. Tones: `good`, `warn`, `bad`, `info`, `idle` |
/// | `meter(fraction, label)`, `stack(first, second)` | a bar with its text; a cell of two lines |
/// | `empty(title, text, command)`, `command(text)` | an empty state; a shell command with a copy button |
/// | `button(label, onClick, kind)` | kinds: `primary`, `danger`, `quiet`. It is disabled while `onClick` runs, and reports its failure |
/// | `dialog({title, action, kind, submit}, ...children)`, `field(label, input, hint)` | a modal form. `submit` gets its `FormData`; a failure is shown inside |
/// | `locate(path)` | the address of a route, for an `href`. It includes the sub-path of a proxy, as `json` and `request` do |
/// | `toast(text)` | a short confirmation |
/// | `formatBytes`, `formatCount`, `formatDuration`, `formatTime` | text from bytes, a count, milliseconds, and milliseconds since 1970 |
///
/// The content security policy forbids markup from strings, inline styles and other origins. The
/// routes that a page calls must therefore answer at every node without a redirect, as those made by
/// [`Calls`](crate::Calls) do. They get the logged-in user as their [`Caller`](crate::Caller).
///
/// # Tests
///
/// The browser test starts `synod up all` and opens every listed page at two widths. To test more,
/// add `apps/console/tests/open/NAME.js`. Its default export is an async function that gets
/// `{page, cluster}`: Playwright's page, `cluster.url`, and `await cluster.run("kv", "put", "a", "b")`.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Page {
    /// The name in the console's navigation.
    pub title: &'static str,
    /// The source of the JavaScript module.
    pub script: &'static str,
    /// The file name and the source of each module that the script imports.
    pub modules: &'static [(&'static str, &'static str)],
}

impl Page {
    /// Creates a page, usually as `Page::new("Jobs", include_str!("page.js"))`.
    pub const fn new(title: &'static str, script: &'static str) -> Self {
        Self { title, script, modules: &[] }
    }

    /// Adds modules that the script imports as `./FILE`. The modules of all services share one
    /// folder, so start each file name with the service's name, as in `jobs-logs.js`.
    pub const fn with_modules(self, modules: &'static [(&'static str, &'static str)]) -> Self {
        Self { modules, ..self }
    }
}
