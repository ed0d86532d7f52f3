/** Prometheus' PromQL editor. This is a bundle of its own, which only the query page loads. */

import {
  acceptCompletion,
  autocompletion,
  closeBrackets,
  closeBracketsKeymap,
  closeCompletion,
  moveCompletionSelection,
  selectedCompletion,
  startCompletion,
  type CompletionContext,
  type CompletionResult,
} from '@codemirror/autocomplete';
import { defaultKeymap, history, historyKeymap, insertNewline } from '@codemirror/commands';
import { bracketMatching, HighlightStyle, syntaxHighlighting } from '@codemirror/language';
import { lintKeymap } from '@codemirror/lint';
import { Prec } from '@codemirror/state';
import { EditorView, keymap, placeholder, type KeyBinding } from '@codemirror/view';
import { tags } from '@lezer/highlight';
import { PromQLExtension } from '@prometheus-io/codemirror-promql';
import { suggest } from './suggestions';

/** What the editor needs from its panel. */
export interface Host {
  parent: HTMLElement;
  text: string;
  label: string;
  hint: string;
  tenant(): string;
  history(): string[];
  onChange(text: string): void;
  onExecute(): void;
}

/** What a panel can do with its editor. */
export interface Field {
  /** Replaces the text. The user can undo that. */
  setText(text: string): void;
  setLabel(label: string): void;
  /** Replaces the selection. */
  insert(text: string): void;
  focusAt(offset: number): void;
  showHistory(): void;
  destroy(): void;
}

const COLORS = HighlightStyle.define([
  { tag: tags.variableName, class: 't-metric' },
  { tag: tags.labelName, class: 't-label' },
  { tag: tags.string, class: 't-string' },
  { tag: tags.number, class: 't-number' },
  { tag: tags.comment, class: 't-comment' },
  { tag: [tags.function(tags.variableName), tags.operatorKeyword], class: 't-function' },
  { tag: [tags.modifier, tags.logicOperator], class: 't-keyword' },
]);

/** Puts an editor into the host's element. */
export function mount(host: Host): Field {
  let showsHistory = false;

  async function complete(context: CompletionContext): Promise<CompletionResult | null> {
    if (showsHistory) return earlier(host.history(), context);
    return suggest(host.tenant(), context);
  }

  const view = new EditorView({
    parent: host.parent,
    doc: host.text,
    extensions: [
      Prec.highest(keymap.of(keys(host))),
      new PromQLExtension().activateCompletion(false).asExtension(),
      // Nothing is preselected, so that Enter runs what was typed.
      autocompletion({ override: [complete], selectOnOpen: false, icons: false }),
      keymap.of([...closeBracketsKeymap, ...defaultKeymap, ...historyKeymap, ...lintKeymap]),
      history(),
      closeBrackets(),
      bracketMatching(),
      syntaxHighlighting(COLORS),
      placeholder(host.hint),
      EditorView.lineWrapping,
      EditorView.updateListener.of((update) => {
        if (update.docChanged || (update.focusChanged && !update.view.hasFocus)) {
          showsHistory = false;
        }
        if (update.docChanged) host.onChange(update.state.doc.toString());
      }),
    ],
  });
  view.contentDOM.ariaLabel = host.label;

  return {
    setText(text) {
      if (view.state.doc.eq(view.state.toText(text))) return;
      view.dispatch({ changes: { from: 0, to: view.state.doc.length, insert: text } });
    },
    setLabel: (label) => (view.contentDOM.ariaLabel = label),
    insert(text) {
      view.dispatch(view.state.replaceSelection(text));
      view.focus();
    },
    focusAt(offset) {
      view.dispatch({ selection: { anchor: Math.min(offset, view.state.doc.length) } });
      view.focus();
    },
    showHistory() {
      view.focus();
      closeCompletion(view);
      showsHistory = true;
      startCompletion(view);
    },
    destroy: () => view.destroy(),
  };
}

function keys(host: Host): KeyBinding[] {
  const execute = (view: EditorView): boolean => {
    closeCompletion(view);
    host.onExecute();
    return true;
  };
  const acceptFirst = (view: EditorView): boolean =>
    (selectedCompletion(view.state) !== null || moveCompletionSelection(true)(view)) &&
    acceptCompletion(view);
  return [
    { key: 'Enter', run: (view) => acceptCompletion(view) || execute(view) },
    { key: 'Mod-Enter', run: execute },
    { key: 'Ctrl-Enter', run: execute },
    { key: 'Shift-Enter', run: insertNewline },
    { key: 'Alt-Enter', run: insertNewline },
    { key: 'Tab', run: acceptFirst },
  ];
}

function earlier(expressions: string[], context: CompletionContext): CompletionResult {
  const options = expressions.map((label) => ({ label }));
  return { from: 0, to: context.state.doc.length, options, filter: false };
}
