package agentcli

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/agent/internal/mcpname"
	"github.com/bizra/bizra/internal/strictjson"
	"github.com/bizra/bizra/pci"
)

// Limits of an event.
const (
	EventBytesMax = 32 << 20 // an event may contain a tool's whole result
	InputDepthMax = 24       // depth of a tool's input; a proof adds a few levels
	NameBytesMax  = 256      // length of ids and names
)

// Kind is the kind of an event. It is the same for all CLIs.
type Kind string

// The kinds of events.
const (
	BeforeTool   Kind = "before-tool"
	AfterTool    Kind = "after-tool" // Event.Failed says whether the tool failed
	SessionBegin Kind = "session-begin"
	Prompt       Kind = "prompt" // the user sent a prompt, so a turn begins
	TurnEnd      Kind = "turn-end"
	SubagentEnd  Kind = "subagent-end"
	SessionEnd   Kind = "session-end"
	Other        Kind = "other" // needs no response
)

// Event is an event that an agent CLI sends to its hook.
type Event struct {
	Caller       relay.Caller // process that started the hook
	CLI          string       // a name such as [Claude]; "" if unknown
	Kind         Kind
	Name         string // the CLI's name of the event
	Session      string // the CLI's id of its session
	Subagent     string // id of the subagent; "" for the main agent
	SubagentType string
	Mode         string       // the CLI's permission mode, such as "default" or "bypassPermissions"; may be ""
	Prompt       string       // what a person wrote, for the kind [Prompt]; may be ""
	Tool         string       // an MCP tool is mcp__SERVER__TOOL, if its server is known
	MCP          mcpname.Name // what else is known about the name of an MCP tool
	Call         string       // the CLI's id of the tool call; may be ""
	Input        pci.Value
	Response     []byte // the tool's result as received; may be nil
	Error        string // error of a failed tool
	Failed       bool
	Uncertain    bool // the result does not show whether the tool succeeded, unless Failed is set
	Interrupted  bool // the CLI or a signal has ended the tool, whatever Failed says
	Directory    string
	Transcript   string // path of the session's transcript; may be ""
	Continues    bool   // for the kind [SessionBegin]: the session resumes or forks an earlier one
	LostResult   bool   // the event is invalid, and has a result that the agent of Session has read
}

// ErrEvent indicates a text that is not a valid event.
var ErrEvent = errors.New("invalid agent CLI event")

// fields has the fields of an event's outer object.
type fields map[string][]byte

// raw returns the first of these fields that exists and is not null, or nil.
func (m fields) raw(names ...string) []byte {
	for _, name := range names {
		if raw := m[name]; len(raw) > 0 && string(raw) != "null" {
			return raw
		}
	}
	return nil
}

// text returns a string field, or "" if it is missing or null.
func (m fields) text(name string) (string, error) {
	var s string
	if err := json.Unmarshal(m[name], &s); err != nil && m[name] != nil {
		return "", fmt.Errorf("%s: %w", name, err)
	}
	return s, nil
}

// kindOf returns the kind for a CLI's name of an event. All CLIs except Gemini CLI use the names of Claude Code.
func kindOf(name string) Kind {
	switch name {
	case "PreToolUse", "BeforeTool":
		return BeforeTool
	case "PostToolUse", "PostToolUseFailure", "AfterTool":
		return AfterTool
	case "SessionStart":
		return SessionBegin
	case "UserPromptSubmit", "BeforeAgent":
		return Prompt
	case "Stop", "AfterAgent":
		return TurnEnd
	case "SubagentStop":
		return SubagentEnd
	case "SessionEnd":
		return SessionEnd
	}
	return Other
}

// ParseEvent reads an event. cli comes from the hook's command line. If it is "", ParseEvent recognizes the CLI by the
// event's fields.
//
// The tool's input is read as strictly as a proof: repeated names and lone surrogates are errors. Every error matches
// [ErrEvent]. The event is never nil and has what could be read, so the caller can still deny a tool call with an
// invalid event.
func ParseEvent(cli string, data []byte) (*Event, error) {
	e := &Event{CLI: cli, Kind: Other}
	m, err := strictjson.Object(data)
	if len(data) > EventBytesMax {
		err = fmt.Errorf("the event exceeds the limit of %d bytes", EventBytesMax)
	}
	if err == nil {
		err = e.read(m)
	}
	if err == nil {
		return e, nil
	}

	// The CLIs send these fields before the result, so they are readable even if it is not.
	name, _ := fields(m).text("hook_event_name")
	if session, _ := fields(m).text("session_id"); session != "" && kindOf(name) == AfterTool {
		e.Session = session
		e.LostResult = true
	}
	return e, fmt.Errorf("%w: %w", ErrEvent, err)
}

// HistoryFile returns the path of the session's transcript, or "" if the CLI has none.
func (e *Event) HistoryFile() string {
	cli := Lookup(e.CLI)
	if e.Transcript != "" || cli == nil || cli.transcriptOf == nil {
		return e.Transcript
	}

	env, err := UserEnv()
	if err != nil {
		return ""
	}
	return cli.transcriptOf(cli, env, e.Session)
}

func (e *Event) read(object fields) error {
	if err := e.readNames(object); err != nil {
		return err
	}
	if e.CLI == "" {
		e.CLI = detectCLI(object)
	}
	if e.Kind == Prompt {
		e.readPrompt(object)
	}
	if e.Kind == SessionBegin {
		source, _ := object.text("source") // what is no text names no earlier session
		e.Continues = source == "resume" || source == "fork"
	}
	if e.Kind != BeforeTool && e.Kind != AfterTool {
		return nil
	}
	if e.Tool == "" {
		return fmt.Errorf("%s requires tool_name", e.Name)
	}
	e.readToolName(object)

	input := object.raw("tool_input")
	if input == nil {
		input = []byte("{}")
	}

	var err error
	if e.Input, err = pci.Parse(input, pci.Limits{BytesMax: EventBytesMax, DepthMax: InputDepthMax}); err != nil {
		return fmt.Errorf("tool_input: %w", err)
	}
	if e.Kind == AfterTool {
		e.readResult(object)
	}
	return nil
}

// readNames reads the string fields. It goes on after an invalid one, so that the event's kind is still known.
func (e *Event) readNames(m fields) error {
	var errs []error
	for _, f := range []struct {
		name    string
		into    *string
		limited bool
	}{
		{"hook_event_name", &e.Name, true},
		{"session_id", &e.Session, true},
		{"agent_id", &e.Subagent, true},
		{"agent_type", &e.SubagentType, true},
		{"permission_mode", &e.Mode, true},
		{"tool_name", &e.Tool, true},
		{"tool_use_id", &e.Call, true},
		{"cwd", &e.Directory, false},
		{"transcript_path", &e.Transcript, false},
	} {
		s, err := m.text(f.name)
		if err == nil && f.limited && len(s) > NameBytesMax {
			err = fmt.Errorf("%s is %d bytes, which exceeds the limit of %d", f.name, len(s), NameBytesMax)
		}
		*f.into = s
		errs = append(errs, err)
	}

	e.Kind = kindOf(e.Name)
	lacksSession := e.Session == "" && e.Kind != Other
	if e.Name == "" || lacksSession {
		errs = append(errs, errors.New("hook_event_name and session_id are required"))
	}
	return errors.Join(errs...)
}

// detectCLI returns the CLI that sent an event, or "" if the event does not show it.
func detectCLI(m fields) string {
	name, _ := m.text("hook_event_name")
	transcript, _ := m.text("transcript_path")
	signs := eventSigns{name: name, transcript: transcript, has: func(field string) bool { return m[field] != nil }}

	// The other CLIs copy the fields of the first one, Claude Code, so it is tried last.
	all := All()
	for _, c := range slices.Concat(all[1:], all[:1]) {
		inDir := strings.Contains(transcript, "/"+c.Dir+"/")
		if inDir || (c.sent != nil && c.sent(signs)) {
			return c.Name
		}
	}
	return ""
}

// eventSigns has the parts of an event that show which CLI sent it.
type eventSigns struct {
	name, transcript string
	has              func(field string) bool
}
