// A sortable table that renders one page of its rows.

import { param, setParams } from "./address.js";
import { h, patch } from "./dom.js";
import { compare, whole } from "./format.js";

const PAGE_ROWS = 50;

/** @template Row */
export class Table {
  /** @type {Row[]} */
  #rows = [];
  #empty = "Loading…";
  #page = 0;
  #pageRows = PAGE_ROWS;
  #descending = false;
  #head = h("tr");
  #body = h("tbody");
  #range = h("span");
  #previous = h("button", { type: "button" }, "Previous");
  #next = h("button", { type: "button" }, "Next");
  #pager = h("div", { class: "pager" }, this.#range, this.#previous, this.#next);
  #columns;
  #key;
  #sorted;
  /** The parameter of the address that has the order, such as `-Errors`. */
  #sortParam;

  /**
   * @param {string} label The accessible name.
   * @param {Column<Row>[]} columns
   * @param {(row: Row) => string} key Identifies a row from one update to the next.
   * @param {string} [sortBy] The title of the column to sort by at first. Without it, rows keep their order.
   */
  constructor(label, columns, key, sortBy) {
    this.#columns = columns;
    this.#key = key;
    this.#sortParam = `sort-${label.toLowerCase()}`;
    const order = param(this.#sortParam);
    const chosen = columns.find((column) => column.sort && column.title === order.replace(/^-/, ""));
    this.#sorted = chosen ?? columns.find((column) => column.title === sortBy);
    this.#descending = chosen ? order.startsWith("-") : Boolean(this.#sorted?.numeric);
    const table = h("table", { "aria-label": label }, h("thead", {}, this.#head), this.#body);
    this.element = h("div", {}, h("div", { class: "scroll" }, table), this.#pager);
    this.#head.addEventListener("click", ({ target }) => {
      const cell = target instanceof Element && target.closest("th");
      if (cell) this.#sortBy(columns[cell.cellIndex]);
    });
    this.#previous.addEventListener("click", () => this.#turnTo(this.#page - 1));
    this.#next.addEventListener("click", () => this.#turnTo(this.#page + 1));
    this.#render();
  }

  /** @param {Row[]} rows @param {string} empty The text to show if there are no rows. */
  update(rows, empty) {
    // Rows do not move away under the pointer or the keyboard focus.
    const held = this.#sorted && this.#body.matches(":hover, :focus-within");
    const places = new Map(held ? this.#rows.map((row, index) => [this.#key(row), index]) : []);
    const place = (/** @type {Row} */ row) => places.get(this.#key(row)) ?? places.size;
    this.#rows = held ? rows.toSorted((a, b) => place(a) - place(b)) : this.#sort(rows);
    this.#empty = empty;
    this.#render();
    return this;
  }

  /** @param {number} rows The length of a page. */
  paged(rows) {
    this.#pageRows = rows;
    return this;
  }

  /** Goes to the first page, as after a change of filter. */
  rewind() {
    this.#turnTo(0);
  }

  /** @param {Column<Row>} column */
  #sortBy(column) {
    if (!column.sort) return;
    this.#descending = column === this.#sorted ? !this.#descending : Boolean(column.numeric);
    this.#sorted = column;
    setParams([[this.#sortParam, `${this.#descending ? "-" : ""}${column.title}`]]);
    this.#rows = this.#sort(this.#rows);
    this.rewind();
  }

  /** @param {Row[]} rows */
  #sort(rows) {
    const value = this.#sorted?.sort;
    if (!value) return rows;
    const sign = this.#descending ? -1 : 1;
    return rows.toSorted((first, second) => {
      const [a, b] = [value(first), value(second)];
      return sign * (typeof a === "number" && typeof b === "number" ? a - b : compare(String(a), String(b)));
    });
  }

  /** @param {number} page */
  #turnTo(page) {
    this.#page = page;
    this.#render();
  }

  #render() {
    const total = this.#rows.length;
    const lastPage = Math.max(0, Math.ceil(total / this.#pageRows) - 1);
    this.#page = Math.max(0, Math.min(this.#page, lastPage));
    const first = this.#page * this.#pageRows;
    const shown = this.#rows.slice(first, first + this.#pageRows);
    const empty = !total && h("tr", {}, h("td", { class: "empty", colspan: this.#columns.length }, this.#empty));
    patch(this.#head, this.#columns.map((column) => this.#heading(column)));
    patch(this.#body, shown.map((row) => this.#row(row)), empty);
    patch(this.#range, `${whole(first + 1)}–${whole(first + shown.length)} of ${whole(total)}`);
    this.#pager.hidden = lastPage === 0;
    // A button with `disabled` would lose the focus.
    this.#previous.setAttribute("aria-disabled", String(this.#page === 0));
    this.#next.setAttribute("aria-disabled", String(this.#page === lastPage));
  }

  /** @param {Column<Row>} column */
  #heading(column) {
    const order = column === this.#sorted && (this.#descending ? "descending" : "ascending");
    const title = column.sort ? h("button", { type: "button" }, column.title) : column.title;
    return h("th", { scope: "col", class: column.numeric && "number", "aria-sort": order }, title);
  }

  /** @param {Row} row */
  #row(row) {
    const cells = this.#columns.map((column) => {
      const cell = h("td", { class: column.numeric ? "number" : column.style, "data-label": column.title }, column.cell(row));
      cell.classList.toggle("blank", ["", "–"].includes(cell.textContent.trim()));
      return cell;
    });
    return h("tr", { "data-key": this.#key(row) }, cells);
  }
}
