package hook

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/internal/lineio"
	"github.com/bizra/bizra/guard/paths"
)

// pastCall is a tool call in a transcript, in the form in which the hook would have received it.
type pastCall struct {
	id, time, dir, tool string
	agent               string // see [policy.Call.Agent]
	input               []byte
	unseen              bool // the hook would not have received it
}

// pastText is a prompt or a result in a transcript.
type pastText struct {
	prompt string // what a person wrote; "" for a result
	call   string // id of the result's call
	output []byte // JSON

	isSummary bool // output is a model's summary of the session so far, and has no call
}

// contentBlock is a part of a message.
type contentBlock struct {
	Type, ID, Name, Text string
	Call                 string `json:"tool_use_id"`
	Input, Content       json.RawMessage

	FunctionCall, FunctionResponse *geminiCall
}

// content is the content of a message. A plain text is one block.
type content []contentBlock

func (c *content) UnmarshalJSON(data []byte) error {
	var text string
	if data[0] == '"' && json.Unmarshal(data, &text) == nil {
		*c = content{{Type: "text", Text: text}}
		return nil
	}
	_ = json.Unmarshal(data, (*[]contentBlock)(c)) // what has another form is no call, and the line may have more
	return nil
}

// geminiCall is a tool call or its result, as Gemini CLI and Qwen Code record them.
type geminiCall struct {
	ID, Name       string
	Args, Response json.RawMessage
	Result         content
}

// transcriptLine is a line of a transcript of any agent CLI.
type transcriptLine struct {
	IsMeta, IsSidechain, IsCompactSummary bool // no person wrote the message

	Type, Timestamp, Cwd string
	Message              struct{ Content, Parts content } // of Claude Code; of Qwen Code
	Data                 lineData
	Payload              codexItem

	// Gemini CLI
	Content   content
	ToolCalls []geminiCall
	Set       struct{ Messages []transcriptLine } `json:"$set"`
}

type lineData struct {
	Message *transcriptLine // a subagent's line, in Claude Code's report of its progress

	// Copilot CLI
	ToolCallID, ToolName string
	Content              content
	Arguments, Error     json.RawMessage
	Result               struct{ Content json.RawMessage }
}

type codexItem struct {
	Type, Cwd, Name, Namespace string
	CallID                     string `json:"call_id"`
	Arguments, Input           string
	Action, Output             json.RawMessage
	Message                    string
	Source                     struct{ Subagent json.RawMessage }
}

// badLines describes the lines of a transcript that could not be read.
type badLines struct {
	count      int
	lastIsOpen bool // one of them has no end, so the CLI may still be writing it
}

// mayHideText reports whether the agent may have read something in them.
func (b badLines) mayHideText() bool { return b.count > 1 || (b.count == 1 && !b.lastIsOpen) }

// readTranscript yields the tool calls in a file, until yield returns false. It passes the prompts and results between
// them to read. It counts the lines that are too long or broken.
func readTranscript(name string, read func(pastText), yield func(pastCall) bool) (skipped badLines, err error) {
	f, err := os.Open(name) //nolint:gosec // the user chose it
	if err != nil {
		return badLines{}, err
	}
	defer f.Close()

	dir := ""
	ofSubagent := false
	for r := bufio.NewReaderSize(f, 1<<16); err == nil; {
		var text []byte
		text, err = lineio.ReadLine(r, agentcli.EventBytesMax)
		line, isValid := decodeLine(bytes.TrimSpace(text))
		if !isValid {
			skipped.count++
			skipped.lastIsOpen = err != nil && len(text) <= agentcli.EventBytesMax
		}

		ofSubagent = ofSubagent || line.Payload.Source.Subagent != nil
		dir = cmp.Or(line.Cwd, line.Payload.Cwd, dir)

		// Gemini CLI may put all messages into one line, and has a call in the same message as its result.
		for _, l := range append(line.Set.Messages, line) {
			for _, c := range l.extractCalls(paths.Unix(dir)) {
				c.time = l.Timestamp
				if !yield(c) {
					return skipped, nil
				}
			}
			l.visitTexts(ofSubagent, read)
		}
	}

	if errors.Is(err, io.EOF) {
		err = nil
	}
	return skipped, err
}

func decodeLine(text []byte) (line transcriptLine, isValid bool) {
	switch {
	case len(text) == 0:
		return line, true
	case len(text) > agentcli.EventBytesMax || text[0] != '{' || text[len(text)-1] != '}':
		return line, false
	case !mayMatter(text):
		return line, true // many lines are of this kind, and decoding them is slow
	}

	// Only the syntax counts, because other kinds of lines use our names for other types.
	_, isBroken := errors.AsType[*json.SyntaxError](json.Unmarshal(text, &line))
	return line, !isBroken
}

func mayMatter(line []byte) bool {
	signs := []string{
		`"user"`, `"tool_use"`, `_call"`, `_call_output"`, `"user_message"`, `"turn_context"`, `"session_meta"`,
		`"toolCalls"`, `"functionCall"`, `"functionResponse"`, `"tool.execution_`, `"user.message"`,
	}
	return slices.ContainsFunc(signs, func(sign string) bool { return bytes.Contains(line, []byte(sign)) })
}

// visitTexts passes the prompts and results of a line to read.
func (l *transcriptLine) visitTexts(ofSubagent bool, read func(pastText)) {
	if l.Data.Message != nil {
		l.Data.Message.visitTexts(true, read)
		return
	}

	ofPerson := !ofSubagent && !l.IsMeta && !l.IsSidechain && !l.IsCompactSummary
	readMessage := func(message string) {
		if typed := agentcli.TypedText(message); typed != "" && ofPerson {
			read(pastText{prompt: typed})
		}
	}

	for _, block := range l.Message.Content {
		switch {
		case block.Type == "tool_result":
			read(pastText{call: block.Call, output: block.Content})
		case l.IsCompactSummary:
			read(pastText{output: []byte(block.Text), isSummary: true})
		case l.Type == "user":
			readMessage(block.Text)
		}
	}

	switch {
	case l.Payload.Type == "user_message":
		readMessage(l.Payload.Message)
	case strings.HasSuffix(l.Payload.Type, "_call_output"):
		read(pastText{call: l.Payload.CallID, output: l.Payload.Output})
	case l.Type == "user.message" && len(l.Data.Content) > 0:
		readMessage(l.Data.Content[0].Text)
	case l.Type == "tool.execution_complete" && l.Data.Result.Content != nil:
		read(pastText{call: l.Data.ToolCallID, output: l.Data.Result.Content})
	case l.Type == "tool.execution_complete":
		read(pastText{call: l.Data.ToolCallID, output: l.Data.Error})
	default:
		l.visitGeminiTexts(readMessage, read)
	}
}

func (l *transcriptLine) visitGeminiTexts(readMessage func(string), read func(pastText)) {
	// Further parts of a message have the files that it mentions.
	parts := slices.Concat(l.Message.Parts, l.Content)
	if l.Type == "user" && len(parts) > 0 {
		readMessage(parts[0].Text)
	}

	for _, part := range parts {
		if result := part.FunctionResponse; result != nil {
			read(pastText{call: result.ID, output: result.Response})
		}
	}

	for _, call := range l.ToolCalls {
		for _, part := range call.Result {
			if part.FunctionResponse != nil {
				read(pastText{call: call.ID, output: part.FunctionResponse.Response})
			} else if part.Text != "" {
				read(pastText{call: call.ID, output: []byte(part.Text)})
			}
		}
	}
}

func (l *transcriptLine) extractCalls(dir string) (calls []pastCall) {
	if l.Data.Message != nil {
		return l.Data.Message.extractCalls(dir)
	}

	for _, b := range l.Message.Content {
		if b.Type == "tool_use" {
			calls = append(calls, pastCall{agent: "claude-code", id: b.ID, dir: dir, tool: b.Name, input: b.Input})
		}
	}

	for _, part := range slices.Concat(l.Message.Parts, l.Content) {
		if c := part.FunctionCall; c != nil {
			calls = append(calls, pastCall{agent: "qwen", id: c.ID, dir: dir, tool: c.Name, input: c.Args})
		}
	}
	for _, c := range l.ToolCalls {
		calls = append(calls, pastCall{agent: "gemini", id: c.ID, dir: dir, tool: c.Name, input: c.Args})
	}

	if d := &l.Data; l.Type == "tool.execution_start" {
		calls = append(calls, pastCall{id: d.ToolCallID, dir: dir, tool: d.ToolName, input: d.Arguments})
	}
	if t := l.Payload.Type; t == "function_call" || t == "custom_tool_call" || t == "local_shell_call" {
		calls = append(calls, l.Payload.toCall(dir))
	}
	return calls
}

// hookName returns the name under which Codex sends a tool to its hooks; see function_hook_tool_name in its source.
func (p *codexItem) hookName() string {
	// These tools had no namespace at first, and hooks still get their old names.
	omitted := []string{"functions", "goals", "mcp_utils", "message_user", "permissions"}

	switch {
	case slices.Contains(omitted, p.Namespace), p.Namespace == "multi_agent_v1" && p.Name == "spawn_agent":
		return p.Name
	case strings.HasPrefix(p.Namespace, "mcp__"):
		return strings.TrimRight(p.Namespace, "_") + "__" + strings.TrimLeft(p.Name, "_")
	}
	return p.Namespace + p.Name
}

// toCall translates a call as Codex does for its hooks: every shell is "Bash", without its workdir, and a patch is a
// "command".
func (p *codexItem) toCall(dir string) pastCall {
	c := pastCall{
		agent: "codex",
		id:    p.CallID,
		dir:   dir,
		tool:  p.hookName(),
		input: []byte(cmp.Or(p.Arguments, string(p.Action))),
	}

	var args map[string]any
	_ = json.Unmarshal(c.input, &args) // Codex runs nothing if the arguments are broken
	command := func(v any) { c.input, _ = json.Marshal(map[string]any{"command": v}) }
	switch {
	case c.tool == "apply_patch":
		command(cmp.Or[any](args["input"], p.Input))
	case args == nil || c.tool == "write_stdin":
		// A free text is a script, and the transcript lacks the calls that it made.
		c.unseen = true
	case p.Type == "local_shell_call" || c.tool == "exec_command" || c.tool == "shell" || c.tool == "shell_command":
		c.tool = "Bash"
		command(cmp.Or(args["cmd"], args["command"]))
	}

	return c
}
