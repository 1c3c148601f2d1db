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
	id, time, folder, tool string
	input                  []byte
	unseen                 bool // the hook would not have received it
}

// pastText is a prompt or a result in a transcript.
type pastText struct {
	prompt string // what a person wrote; "" for a result
	call   string // id of the result's call
	output []byte // JSON
}

// contentBlock is a part of a message.
type contentBlock struct {
	Type, ID, Name, Text string
	Call                 string `json:"tool_use_id"`
	Input, Content       json.RawMessage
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

// transcriptLine is a line of a transcript of Claude Code or Codex.
type transcriptLine struct {
	IsMeta, IsSidechain, IsCompactSummary bool // no person wrote the message

	Type, Timestamp, Cwd string
	Message              struct{ Content content }
	Data                 struct{ Message *transcriptLine } // a subagent's line, in Claude Code's report of its progress
	Payload              codexItem
}

type codexItem struct {
	Type, Cwd, Name, Namespace string
	CallID                     string `json:"call_id"`
	Arguments, Input           string
	Action, Output             json.RawMessage
	Message                    string
	Source                     struct{ Subagent json.RawMessage }
}

// readTranscript yields the tool calls in a file, until yield returns false. It passes the prompts and results between
// them to read. It counts the lines that are too long or broken.
func readTranscript(name string, read func(pastText), yield func(pastCall) bool) (skipped int, err error) {
	f, err := os.Open(name) //nolint:gosec // the user chose it
	if err != nil {
		return 0, err
	}
	defer f.Close()

	folder := ""
	ofSubagent := false
	for r := bufio.NewReaderSize(f, 1<<16); err == nil; {
		var text []byte
		text, err = lineio.ReadLine(r, agentcli.EventBytesMax)
		text = bytes.TrimSpace(text)
		var l transcriptLine
		switch {
		case len(text) == 0:
		case len(text) > agentcli.EventBytesMax || text[0] != '{' || text[len(text)-1] != '}':
			skipped++
		case !mayMatter(text):
			// Many lines are of this kind, and decoding them is slow.
		default:
			// Only the syntax counts, because other kinds of lines use our names for other types.
			if _, broken := errors.AsType[*json.SyntaxError](json.Unmarshal(text, &l)); broken {
				skipped++
			}
		}

		ofSubagent = ofSubagent || l.Payload.Source.Subagent != nil
		l.texts(ofSubagent, read)

		folder = cmp.Or(l.Cwd, l.Payload.Cwd, folder)
		for _, c := range l.calls(paths.Unix(folder)) {
			c.time = l.Timestamp
			if !yield(c) {
				return skipped, nil
			}
		}
	}

	if errors.Is(err, io.EOF) {
		err = nil
	}
	return skipped, err
}

func mayMatter(line []byte) bool {
	signs := []string{
		`"user"`, `"tool_use"`, `_call"`, `_call_output"`, `"user_message"`, `"turn_context"`, `"session_meta"`,
	}
	return slices.ContainsFunc(signs, func(sign string) bool { return bytes.Contains(line, []byte(sign)) })
}

// texts passes the prompts and results of a line to read.
func (l *transcriptLine) texts(ofSubagent bool, read func(pastText)) {
	if l.Data.Message != nil {
		l.Data.Message.texts(true, read)
		return
	}

	ofPerson := !ofSubagent && !l.IsMeta && !l.IsSidechain && !l.IsCompactSummary
	readMessage := func(message string) {
		if typed := agentcli.Typed(message); typed != "" && ofPerson {
			read(pastText{prompt: typed})
		}
	}

	for _, block := range l.Message.Content {
		if block.Type == "tool_result" {
			read(pastText{call: block.Call, output: block.Content})
		} else if l.Type == "user" {
			readMessage(block.Text)
		}
	}

	if l.Payload.Type == "user_message" {
		readMessage(l.Payload.Message)
	} else if strings.HasSuffix(l.Payload.Type, "_call_output") {
		read(pastText{call: l.Payload.CallID, output: l.Payload.Output})
	}
}

func (l *transcriptLine) calls(folder string) (calls []pastCall) {
	if l.Data.Message != nil {
		return l.Data.Message.calls(folder)
	}

	for _, b := range l.Message.Content {
		if b.Type == "tool_use" {
			calls = append(calls, pastCall{id: b.ID, folder: folder, tool: b.Name, input: b.Input})
		}
	}

	if t := l.Payload.Type; t == "function_call" || t == "custom_tool_call" || t == "local_shell_call" {
		calls = append(calls, l.Payload.call(folder))
	}
	return calls
}

// call translates a call as Codex does for its hooks: every shell is "Bash", without its workdir, and a patch is a
// "command".
func (p *codexItem) call(folder string) pastCall {
	c := pastCall{
		id:     p.CallID,
		folder: folder,
		tool:   p.Namespace + p.Name,
		input:  []byte(cmp.Or(p.Arguments, string(p.Action))),
	}
	if strings.HasPrefix(p.Namespace, "mcp__") {
		c.tool = strings.TrimSuffix(p.Namespace, "__") + "__" + p.Name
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
