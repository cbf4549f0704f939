// The page's state in its address: `#/VIEW/ARGUMENT?NAME=VALUE`. A reload or a shared link shows the same.

/** A link to these views restores their parameters, so that they are unchanged after a look at one route. */
const remembered = new Map([["routes", ""], ["explain", ""]]);

export const address = { view: "", argument: "", namespace: "", params: new URLSearchParams() };

/** Updates `address` from the browser. The first of `views` is the default. @param {string[]} views */
export function readAddress(views) {
  const [path, ...query] = location.hash.split("?");
  const [, view, ...rest] = path.split("/");
  address.view = views.includes(view) ? view : views[0];
  address.argument = decode(rest.join("/"));
  address.params = new URLSearchParams(query.join("?"));
  address.namespace = nameParam("namespace");
  updateLinks();
}

/** @param {string} text */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** @param {string} name */
export const param = (name) => address.params.get(name) ?? "";

/** A parameter that names an object. The server has not escaped it, so only printable ASCII counts. @param {string} name */
export const nameParam = (name) => (/^[ -~]{1,400}$/.test(param(name)) ? param(name) : "");

/** @type {(view: string, argument: string, params: URLSearchParams) => string} */
function spell(view, argument, params) {
  const path = [view, ...argument.split("/")].filter(Boolean).map(encodeURIComponent).join("/");
  const query = String(new URLSearchParams([...params].filter(([, value]) => value)));
  return `#/${path}${query && `?${query}`}`;
}

/** Changes parameters without a new entry in the browser's history. @param {Params} values */
export function setParams(values) {
  for (const [name, value] of values) address.params.set(name, value);
  history.replaceState(null, "", spell(address.view, address.argument, address.params));
  updateLinks();
}

/** The target of a link. It keeps the namespace, unless `values` has one. @type {(view: string, argument?: string, values?: Params) => string} */
export function href(view, argument = "", values = []) {
  const params = new URLSearchParams(argument ? "" : remembered.get(view));
  for (const [name, value] of [["namespace", address.namespace], ...values]) params.set(name, value);
  return spell(view, argument, params);
}

function updateLinks() {
  if (remembered.has(address.view) && !address.argument) remembered.set(address.view, String(address.params));
  for (const link of document.querySelectorAll("nav a")) {
    const view = link.textContent.toLowerCase();
    link.setAttribute("href", href(view));
    link.setAttribute("aria-current", view === address.view ? "page" : "false");
  }
}

/** Whether the namespace selector shows an object. One without a namespace concerns all. @param {string} namespace */
export const isSelected = (namespace) => !address.namespace || !namespace || namespace === address.namespace;
