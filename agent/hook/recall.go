package hook

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/injection"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/internal/userhome"
)

// historyBytesMax limits a transcript that is read as the history of a session.
const historyBytesMax = 64 << 20

// unknownTool replaces a call that a transcript lacks. The result of an unknown tool counts as outside text.
const unknownTool = "an earlier call"

// historyOf returns a reader of the transcript of a call's session, for [govern.Governor.LoadHistory].
func historyOf(event *agentcli.Event, call *policy.Call) func(context.Context, func(govern.PastText)) bool {
	return func(ctx context.Context, learn func(govern.PastText)) (complete bool) {
		// A new session may have no transcript. The governor knows whether this one needs it.
		name := event.HistoryFile()
		info, err := os.Stat(name)
		if errors.Is(err, fs.ErrNotExist) || filepath.Ext(name) != ".jsonl" {
			return true
		}
		if err != nil || !info.Mode().IsRegular() || info.Size() > historyBytesMax {
			return false
		}

		past := &resultMatcher{current: call, learn: learn, calls: map[string]pastCall{}}
		read := func(text pastText) {
			if ctx.Err() == nil {
				past.read(text)
			}
		}
		skipped, err := readTranscript(name, read, func(c pastCall) bool {
			past.calls[c.id] = c
			return ctx.Err() == nil
		})
		return err == nil && !skipped.mayHideText() && ctx.Err() == nil
	}
}

// resultMatcher joins the results in a transcript with their calls.
type resultMatcher struct {
	current   *policy.Call
	learn     func(govern.PastText)
	calls     map[string]pastCall
	hasResult bool
}

func (r *resultMatcher) read(text pastText) {
	switch {
	case text.prompt != "":
		r.learn(govern.PastText{Prompt: text.prompt})
	case text.isSummary && r.hasResult:
		// The transcript has the results that it sums up. After a fork, it may have only the summary.
	default:
		r.hasResult = r.hasResult || !text.isSummary
		r.learn(govern.PastText{Call: r.callOf(text.call), Output: text.output})
	}
}

func (r *resultMatcher) callOf(id string) *policy.Call {
	call := &policy.Call{Agent: r.current.Agent, Event: r.current.Event, Dir: r.current.Dir, Tool: unknownTool}
	past, isKnown := r.calls[id]
	if input, err := policy.ParseInput(past.input); isKnown && err == nil {
		call.Input = input
		if past.dir != "" {
			call.Dir = past.dir
		}
		call.MCP = agentcli.ReadToolName(call.Agent, past.tool, call.Dir)
		call.Tool = call.MCP.Tool()
	}
	return call
}

// noteGap notes that a session has read a text that the governor does not get. It needs no open home.
func (o *Options) noteGap(session string) {
	dir := o.Dir
	if dir == "" {
		dir, _ = userhome.ForHook(o.Caller.CLI) // without a home, no call that acts is allowed
	}
	if dir != "" {
		_ = injection.NoteGapIn(dir, session) // the caller reports the failure that has caused the gap
	}
}
