// Shows the fields and the steps. Text enters the page only as text nodes, never as markup.
"use strict";

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Record<string, string>} attributes
 * @param {(Node | string)[]} children
 */
function element(tag, attributes = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  made.append(...children);
  return made;
}

class FieldView {
  /** @param {Field} field */
  constructor(field) {
    const { name, type, options = [] } = field;
    const id = `deploy-${name}`;
    const shared = { name, "aria-describedby": `${id}-hint ${id}-notice ${id}-problem` };
    this.field = field;
    this.hint = element("small", { id: `${id}-hint` });
    /** Says what the form has made of pasted text. */
    this.notice = element("small", { id: `${id}-notice`, class: "deploy-notice" });
    this.problem = element("small", { id: `${id}-problem`, class: "deploy-problem" });
    this.box = element("div", { class: `deploy-field deploy-${type}` });
    /** @type {(HTMLInputElement | HTMLSelectElement)[]} */
    this.controls = [];
    if (type === "radio") {
      for (const [value, label, hint] of options) {
        const input = element("input", { ...shared, type, value });
        this.controls.push(input);
        this.box.append(element("label", {}, input, element("span", {}, label, element("small", {}, hint ?? ""))));
      }
    } else if (type === "select") {
      const select = element("select", { ...shared, id }, ...options.map(([value, label]) => new Option(label, value)));
      this.controls.push(select);
    } else {
      this.controls.push(element("input", { ...shared, id, type, autocapitalize: "off", spellcheck: "false" }));
    }
    if (type !== "radio") this.box.append(element("label", { for: id }, field.label), ...this.controls);
    this.box.append(this.hint, this.notice, this.problem);
  }

  get text() {
    const isOn = (/** @type {Element} */ control) => control.matches(":checked, select:has(:checked), [type=text]");
    return this.controls.find(isOn)?.value.trim() ?? (this.field.options ? REFUSED : "");
  }

  /** Sets the answer. If it is none of the field's options, nothing is chosen. */
  set text(text) {
    const { type, options } = this.field;
    // The default of a list has an empty value, and its name as its label.
    if (type === "select") text = options?.find(([, label]) => label === text)?.[0] ?? text;
    for (const control of this.controls) {
      if (control instanceof HTMLSelectElement || type === "text") control.value = text;
      else control.checked = type === "radio" ? control.value === text : !["", "off", "false", "0"].includes(text);
    }
  }

  /**
   * Shows the field as it applies to the plan, and returns its problem or "".
   * @param {Plan} plan
   */
  show(plan) {
    const { applies, check, hint, options, usual } = this.field;
    this.box.hidden = applies ? !applies(plan) : false;
    if (this.box.hidden) return "";
    const refusal = options
      ? "The page's address has a choice that doesn't exist. Choose one of these."
      : "The page's address doesn't keep an answer that was refused. Enter it again, or clear the field.";
    const problem = this.text === REFUSED ? refusal : (check?.(this.text, plan) ?? "");
    this.problem.textContent = problem;
    this.hint.textContent = hint?.(plan) ?? "";
    for (const control of this.controls) {
      control.setAttribute("aria-invalid", String(Boolean(problem)));
      if (this.field.type === "text") control.setAttribute("placeholder", usual?.(plan) ?? "");
    }
    return problem;
  }
}

/**
 * @param {Block} block
 * @param {HTMLElement} status
 */
function blockView({ id, name, lines }, status) {
  const text = lines.join("\n") + (lines.length > 1 ? "\n" : "");
  const code = element("pre", { tabindex: "0", role: "group", "aria-label": name, "data-block": id }, text);
  const button = element("button", { type: "button", "aria-label": `Copy: ${name}` }, "Copy");
  button.addEventListener("click", async () => {
    try {
      await navigator.clipboard.writeText(text);
      button.textContent = "Copied";
      status.textContent = `Copied: ${name}`;
    } catch {
      // Browsers have no clipboard for a page that comes from another machine without HTTPS.
      getSelection()?.selectAllChildren(code);
      button.textContent = status.textContent = "Selected: press Ctrl+C";
    }
  });
  button.addEventListener("blur", () => button.replaceChildren("Copy"));
  return element("div", { class: "deploy-block" }, element("div", {}, element("span", {}, name), button), code);
}

/**
 * @param {Step} step
 * @param {HTMLElement} status
 */
function stepView({ title, text, blocks, isFolded }, status) {
  const body = [...(text ? [element("p", {}, text)] : []), ...blocks.map((block) => blockView(block, status))];
  return element(isFolded ? "details" : "section", {}, element(isFolded ? "summary" : "h2", {}, title), ...body);
}

/**
 * @param {string} label
 * @param {FieldView} view
 */
function problemView(label, view) {
  const button = element("button", { type: "button" }, label);
  button.addEventListener("click", () => {
    view.box.closest("details")?.setAttribute("open", "");
    view.controls[0].focus();
  });
  return element("li", {}, button, ` ${view.problem.textContent}`);
}

/** @param {HTMLElement} place */
function showForm(place) {
  const groups = GROUPS.map(({ title, look, fields }) => {
    const views = fields.map((field) => new FieldView(field));
    const heading = element(look === "folded" ? "summary" : "legend", {}, title);
    const body = element("div", {}, ...views.map(({ box }) => box));
    const box = element(look === "folded" ? "details" : "fieldset", { class: `deploy-${look}` }, heading, body);
    return { title, look, views, heading, box };
  });
  const form = element("form", { autocomplete: "off", "aria-label": "Your setup" }, ...groups.map(({ box }) => box));
  const result = element("div", { class: "deploy-result" });
  const status = element("p", { role: "status", class: "deploy-status" });

  const all = groups.flatMap(({ views }) => views);
  const answersOf = (/** @type {FieldView[]} */ views) => Object.fromEntries(views.map(({ field, text }) => [field.name, text]));

  function update() {
    const plan = new Plan(answersOf(all));
    const problems = [];
    for (const { title, look, views, heading, box } of groups) {
      heading.textContent = look === "node" && !plan.isCluster ? "Server" : title;
      for (const view of views.filter((view) => view.show(plan))) {
        problems.push(problemView([heading.textContent, view.field.label].filter(Boolean).join(": "), view));
      }
      box.hidden = views.every((view) => view.box.hidden);
    }
    const summary = problems.length ? `Correct ${problems.length === 1 ? "this field" : "these fields"} first` : "";
    const news = summary || all.map(({ notice }) => notice.textContent).join("");
    if (status.textContent !== news) status.textContent = news;
    if (summary) {
      result.replaceChildren(element("h2", {}, summary), element("ul", { class: "deploy-problems" }, ...problems));
    } else {
      const isOpen = Boolean(result.querySelector("details[open]"));
      result.replaceChildren(...stepsOf(plan).map((step) => stepView(step, status)));
      result.querySelector("details")?.toggleAttribute("open", isOpen);
    }
  }

  function save() {
    const changed = all.filter(({ box, field, text }) => !box.hidden && text !== (field.initial ?? ""));
    const answers = answersOf(changed);
    for (const { field, problem } of changed) if (field.type === "text" && problem.textContent) answers[field.name] = REFUSED;
    saveAnswers({ server: answersOf(all).server, ...answers });
  }

  function restore() {
    const saved = savedAnswers();
    for (const view of all) {
      view.text = view.field.initial ?? "";
      view.notice.textContent = "";
      if (!(view.field.name in saved)) continue;
      view.text = saved[view.field.name];
      view.box.closest("details")?.setAttribute("open", "");
    }
    for (const view of all) spread(view, true);
    update();
  }

  /**
   * Moves the parts of a URL or a list from a host field into their own fields, and returns whether it did.
   * @param {FieldView | undefined} source
   * @param {boolean} isPasted
   */
  function spread(source, isPasted) {
    const slot = /^host-(\d)$/.exec(source?.field.name ?? "")?.[1];
    if (!source || !slot || hostOf(source.text)) return false;
    const plan = new Plan(answersOf(all));
    const answers = answersInHost(source.text, Number(slot), plan.size, isPasted);
    if (!answers || slotInTheWay(answers, Number(slot), plan.answers) >= 0) return false;
    for (const view of all) if (view.field.name in answers) view.text = answers[view.field.name];
    if (answers.mode) {
      const hosts = Object.keys(answers).filter((name) => name.startsWith("host-")).map((name) => answers[name]);
      source.notice.textContent = `Your text was read as a list of ${hosts.length} nodes: ${hosts.join(", ")}. If you meant one host, correct the hosts and “What to run”.`;
    }
    return true;
  }

  /** @param {Event} event */
  function edited(event) {
    const isPasted = event instanceof InputEvent && event.inputType.startsWith("insertFrom");
    // While someone is typing an address, its port may still be incomplete.
    const isComplete = event.type === "change" || isPasted;
    const source = all.find(({ controls }) => controls.some((control) => control === event.target));
    if (event.type === "input" && /^(mode|host-)/.test(source?.field.name ?? "")) for (const { notice } of all) notice.textContent = "";
    const wasSpread = isComplete && spread(source, isPasted);
    // A click on a Copy button would be lost if leaving a field replaced the button.
    if (event.type === "change" && !wasSpread) return;
    update();
    save();
  }

  form.addEventListener("input", edited);
  form.addEventListener("change", edited);
  // A link to a heading changes the address too, and must not clear the form.
  addEventListener("hashchange", () => (location.hash.includes("=") ? restore() : save()));
  form.addEventListener("submit", (event) => event.preventDefault());
  place.replaceChildren(element("div", { class: "deploy-columns" }, form, result), status);
  restore();
}

showForm(/** @type {HTMLElement} */ (document.getElementById("deploy-form")));
