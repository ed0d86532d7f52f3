/** The field for an expression, with its tools. */

import { useSignal } from '@preact/signals';
import { useEffect, useRef } from 'preact/hooks';
import type { Field, Host } from './codemirror';
import { IconButton } from './controls';
import { Explorer } from './explorer';
import { FormatIcon, HistoryIcon, SearchIcon } from './icons';
import type { Panel } from './panels';
import { history } from './preferences';

const HINT = 'Expression (Enter to execute, Shift+Enter for a new line)';

function loadCodeMirror(): Promise<{ mount(host: Host): Field }> {
  return import(new URL('assets/editor.js', document.baseURI).href);
}

/** A plain text area stands in until the editor has loaded, or if it cannot be loaded. */
export function Editor(props: { panel: Panel; number: number }) {
  const { panel } = props;
  const label = `Expression of panel ${props.number}`;
  const frame = useRef<HTMLDivElement>(null);
  const standIn = useRef<HTMLTextAreaElement>(null);
  const explores = useSignal(false);
  const [field, draft] = [panel.field.value, panel.draft.value];

  useEffect(() => {
    if (panel.wantsFocus) standIn.current?.focus();
    loadCodeMirror().then(({ mount }) => {
      if (frame.current === null) return;
      const mounted = mount({
        parent: frame.current,
        text: panel.draft.peek(),
        label,
        hint: HINT,
        tenant: () => panel.options.peek().tenant,
        history: () => history.peek(),
        onChange: (text) => (panel.draft.value = text),
        onExecute: () => panel.execute(),
      });
      const area = standIn.current;
      if (area !== null && area === document.activeElement) mounted.focusAt(area.selectionEnd);
      panel.field.value = mounted;
    }, console.warn);
    return () => panel.field.peek()?.destroy();
  }, [panel]);
  useEffect(() => field?.setText(panel.draft.peek()), [field, draft]);
  useEffect(() => field?.setLabel(label), [field, label]);

  return (
    <div class="editor">
      <div class="editor-text" ref={frame} />
      {field === null && (
        <textarea
          ref={standIn}
          class="editor-text"
          rows={1}
          spellcheck={false}
          placeholder={HINT}
          aria-label={label}
          value={draft}
          onInput={(event) => (panel.draft.value = event.currentTarget.value)}
          onKeyDown={(event) => {
            if (event.key !== 'Enter' || event.shiftKey || event.isComposing) return;
            event.preventDefault();
            panel.execute();
          }}
        />
      )}
      <div class="editor-tools">
        <IconButton
          label="Explore metrics"
          onClick={() => (explores.value = true)}
          icon={<SearchIcon />}
        />
        <IconButton
          label="Format expression"
          onClick={() => void panel.format()}
          icon={<FormatIcon />}
        />
        <IconButton
          label="Earlier expressions"
          onClick={() => field?.showHistory()}
          icon={<HistoryIcon />}
        />
      </div>
      {explores.value && <Explorer panel={panel} onClose={() => (explores.value = false)} />}
    </div>
  );
}
