// Sends commands to the simulator, which runs in `synod lab` or, on a static site, as WebAssembly.

/** @typedef {import("./frame.js").Frame} Frame */
/** Commands in, JSON out. @typedef {(commands: string) => Promise<any>} Call */
/** @typedef {{memory: WebAssembly.Memory, lab_input(length: number): number, lab_call(): number, lab_load(): number, lab_output(): number}} Exports */

/** @returns {Call} */
function overHttp() {
  const session = crypto.getRandomValues(new Uint32Array(3)).join("x");
  return async (body) => {
    const response = await fetch(`api/lab?session=${session}`, { method: "POST", body }).catch(() => {
      throw new Error("`synod lab` does not answer. Start it again on the same port to go on");
    });
    if (!response.ok) throw new Error(await response.text());
    return response.json();
  };
}

/** The file with a teacher's scenarios, on a static site. */
const COURSE = "course.txt";

/** Passes text to a function of the module, and returns its answer. @param {Exports} lab @param {() => number} call @param {string} text */
function exchange(lab, call, text) {
  const input = new TextEncoder().encode(text);
  // A call may grow the memory, which replaces its buffer.
  const start = lab.lab_input(input.length);
  new Uint8Array(lab.memory.buffer, start, input.length).set(input);
  const length = call();
  const output = lab.lab_output();
  return new TextDecoder().decode(new Uint8Array(lab.memory.buffer, output, length));
}

/** @param {string} url @returns {Call} */
function inWebAssembly(url) {
  // `compileStreaming` would need a host that knows the media type.
  const module = fetch(url).then(async (response) => {
    if (!response.ok) throw new Error(`${url} could not be loaded: status ${response.status}`);
    return WebAssembly.compile(await response.arrayBuffer());
  });
  // A teacher edits this file between lectures, so the browser must not use an old copy.
  const course = fetch(COURSE, { cache: "no-cache" }).then((response) => (response.ok ? response.text() : ""));
  const start = async () => {
    const started = /** @type {Exports} */ ((await WebAssembly.instantiate(await module)).exports);
    const mistake = exchange(started, started.lab_load, await course);
    if (mistake) throw new Error(`${COURSE}, ${mistake}`);
    return started;
  };
  /** @type {Exports | null} */
  let lab = null;
  return async (commands) => {
    lab ??= await start();
    try {
      return JSON.parse(exchange(lab, lab.lab_call, commands));
    } catch (cause) {
      lab = null;
      throw new Error("the protocol failed an assertion, so this step was undone", { cause });
    }
  };
}

/** Runs requests in order, and reopens the run if the simulator has lost it. */
export class Simulator {
  #call;
  #link = "";
  /** @type {Promise<unknown>} */
  #queue = Promise.resolve();

  /** @param {string} [moduleUrl] of the WebAssembly module, on a static site */
  constructor(moduleUrl) {
    this.#call = moduleUrl ? inWebAssembly(moduleUrl) : overHttp();
  }

  /** @returns {Promise<import("./frame.js").System[]>} */
  async systems() {
    return (await this.#call("systems")).systems;
  }

  /** The commands of the open system, as text. @param {string} request @returns {Promise<string>} */
  async help(request) {
    await this.send("state");
    const answer = await this.#call(request);
    if (answer.error) throw new Error(answer.error.message);
    return answer.help;
  }

  /** Rejects if the commands are refused. The run is then unchanged. @param {string} commands */
  send(commands) {
    const frame = this.#queue.then(() => this.#exchange(commands));
    this.#queue = frame.catch(() => {});
    return frame;
  }

  /** @param {string} commands @returns {Promise<Frame>} */
  async #exchange(commands) {
    let answer = await this.#call(commands);
    if (answer.error?.kind === "closed" && this.#link) answer = await this.#call(`${this.#link}\n${commands}`);
    if (answer.error) throw new Error(answer.error.message);
    if (!answer.nodes) throw new Error("these commands show no run");
    this.#link = answer.link;
    return answer;
  }
}
