package agentcli

import (
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
)

// timeoutSeconds is how long a CLI waits for the hook. The hook responds within [relay.ResponseTimeout].
const timeoutSeconds = 30

type entry struct {
	Matcher string    `json:"matcher,omitempty"`
	Hooks   []handler `json:"hooks"`
}

// handler is a command hook. Copilot CLI uses other names for some fields.
type handler struct {
	Type       string `json:"type"`
	Command    string `json:"command,omitempty"`
	Timeout    int    `json:"timeout,omitempty"`
	OnFailure  string `json:"onFailure,omitempty"`
	Bash       string `json:"bash,omitempty"`
	TimeoutSec int    `json:"timeoutSec,omitempty"`
}

// entryFor returns the hook's entry for an event.
func (c *CLI) entryFor(h Hook, event string) entry {
	command := handler{Type: "command", Command: h.command(c, event), Timeout: timeoutSeconds}
	if c.millis {
		command.Timeout *= 1000
	}
	if c.endSeconds > 0 && kindOf(event) == SessionEnd {
		command.Timeout = c.endSeconds
	}

	var e entry
	switch kindOf(event) {
	case BeforeTool:
		e.Matcher = "*"
		if c.onFailure {
			command.OnFailure = "block"
		}
	case AfterTool:
		e.Matcher = "*"
	}

	e.Hooks = []handler{command}
	return e
}

// encode returns JSON that is indented with tabs. It does not escape <, > and &, because commands often have them.
func encode(v any) string {
	var b strings.Builder
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "\t")
	_ = enc.Encode(v) // entries have only strings and integers
	return strings.TrimSpace(b.String())
}

// withHook adds the hook to the text of a settings file, after the existing hooks.
func (c *CLI) withHook(text string, h Hook) (string, error) {
	if strings.TrimSpace(text) == "" {
		text = "{}\n"
	}

	root, err := c.readSettings(text)
	if err != nil || c.hasHook(root, text, h) {
		return text, err
	}

	// The settings may have the entries of another version.
	text, err = withoutHook(text)
	if err != nil {
		return "", err
	}

	for _, event := range c.events {
		if text, err = addEntry(text, event, encode(c.entryFor(h, event))); err != nil {
			return "", err
		}
	}

	return text, nil
}

// readSettings parses a settings file. It returns an error if the CLI would ignore the whole file, and with it the
// hook.
func (c *CLI) readSettings(text string) (*node, error) {
	root, err := readJSON(text)
	plain, comment := blankMatches(text, jsonComments)
	_, comma := blankMatches(plain, jsonTrailingCommas)
	switch {
	case err != nil:
	case comment >= 0 && !c.comments:
		err = fmt.Errorf("line %d contains a comment", lineAt(text, comment))
	case comma >= 0:
		err = fmt.Errorf("line %d has a trailing comma before %.1s",
			lineAt(text, comma), strings.TrimSpace(plain[comma+1:]))
	case !c.byteOrderMark && strings.HasPrefix(text, byteOrderMark):
		err = errors.New("it starts with a byte order mark")
	case c.onlyFields != nil:
		for _, name := range root.names {
			if !slices.Contains(c.onlyFields, name) {
				err = fmt.Errorf("it contains the field %.40q", name)
			}
		}
	}

	if err != nil {
		return nil, fmt.Errorf("%s ignores the whole file: %w", c.Title, err)
	}
	return root, nil
}

// addEntry appends an entry to the list of an event. It creates the list if necessary.
func addEntry(text, event, item string) (string, error) {
	root, err := readJSON(text)
	if err != nil {
		return "", err
	}

	indented := func(s string) string { return strings.ReplaceAll(s, "\n", "\n\t") }
	list := "\"" + event + "\": [" + indented("\n"+item) + "\n]"
	hooks := root.field("hooks")
	switch {
	case root.kind != '{':
		return "", errors.New("not a JSON object")
	case hooks == nil:
		return appendTo(text, root, "\"hooks\": {"+indented("\n"+list)+"\n}"), nil
	case hooks.kind != '{':
		return "", errors.New("the hooks field is not an object")
	}

	switch events := hooks.field(event); {
	case events == nil:
		return appendTo(text, hooks, list), nil
	case events.kind != '[':
		return "", fmt.Errorf("hooks.%s is not an array", event)
	default:
		return appendTo(text, events, item), nil
	}
}

// hasHook reports whether the settings have all of the hook's entries as this version writes them.
func (c *CLI) hasHook(root *node, text string, h Hook) bool {
	hooks := root.field("hooks")
	found := 0
	for i, j := range findOwnEntries(text, hooks) {
		have := hooks.values[i].values[j]
		want := encode(c.entryFor(h, hooks.names[i]))
		if !isSameJSON(want, text[have.from:have.to]) {
			return false
		}
		found++
	}
	return found == len(c.events)
}

// withoutHook removes the hook from the text of a settings file, with lists that become empty.
func withoutHook(text string) (string, error) {
	for strings.TrimSpace(text) != "" {
		root, err := readJSON(text)
		if err != nil {
			return "", err
		}
		next := removeEntry(text, root)
		if next == text {
			return text, checkNoSharedEntry(text, root.field("hooks"))
		}
		text = next
	}
	return text, nil
}

// checkNoSharedEntry returns an error if an entry runs both bizra-hook and a command of the user. Left behind, it would
// block every call after bizra is uninstalled.
func checkNoSharedEntry(text string, hooks *node) error {
	isOwnHandler := func(h handler) bool { return strings.Contains(h.Command, programMark) }

	for i := 0; hooks != nil && i < len(hooks.names); i++ {
		for _, value := range hooks.values[i].values {
			var shared entry
			_ = json.Unmarshal([]byte(toStrictJSON(text[value.from:value.to])), &shared) // it may have any shape
			if slices.ContainsFunc(shared.Hooks, isOwnHandler) {
				return fmt.Errorf("an entry of hooks.%s runs both %s and another command, which needs its own entry",
					hooks.names[i], programMark)
			}
		}
	}
	return nil
}

// removeEntry removes the hook's first entry, and with it the list and the object "hooks" if they have nothing else.
// Without such an entry, it returns the text unchanged.
func removeEntry(text string, root *node) string {
	hooks := root.field("hooks")
	for i, j := range findOwnEntries(text, hooks) {
		switch list := &hooks.values[i]; {
		case len(list.values) > 1:
			return remove(text, list, j)
		case len(hooks.values) > 1:
			return remove(text, hooks, i)
		default:
			return remove(text, root, slices.IndexFunc(root.values, func(v node) bool { return v.from == hooks.from }))
		}
	}

	return text
}

// isOurs reports whether an entry runs only bizra-hook.
func isOurs(text string) bool {
	var e entry
	err := json.Unmarshal([]byte(toStrictJSON(text)), &e)
	return err == nil && len(e.Hooks) == 1 && strings.Contains(e.Hooks[0].Command, programMark)
}

// findOwnEntries returns the hook's entries in a settings file: the position of each event among the hooks, and of the
// entry in the event's list.
func findOwnEntries(text string, hooks *node) iter.Seq2[int, int] {
	return func(yield func(event, entry int) bool) {
		for i := 0; hooks != nil && i < len(hooks.names); i++ {
			for j, v := range hooks.values[i].values {
				if hooks.values[i].kind == '[' && isOurs(text[v.from:v.to]) && !yield(i, j) {
					return
				}
			}
		}
	}
}
