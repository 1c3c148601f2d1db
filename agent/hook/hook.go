// Package hook integrates with agent CLIs, translating their events into [govern.Governor] calls and the resulting
// decisions into responses.
//
// A CLI starts a hook process for each event. If the service is running, [Serve] handles the event there, which is
// faster; otherwise the process calls [Run]. Unreadable events are blocked because they may be tool calls. The package
// itself does not evaluate or record calls.
package hook

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"strings"

	"github.com/bizra/bizra/agent/erasure"
	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/hook/relay"
	"github.com/bizra/bizra/agent/memory"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/userhome"
)

// Options are the inputs of [Run].
type Options struct {
	Dir string // the home; default: [userhome.ForHook]
	// Home and Governor are those of Dir, if the process has them open. If they are nil, Run opens them.
	Home     *homedir.Home
	Governor *govern.Governor
	// Caller is the hook's process. If it does not name the CLI, Run recognizes the CLI by the event.
	Caller relay.Caller
	In     io.Reader // the event
	Out    io.Writer // the response
	Err    io.Writer
}

// Run handles one event of an agent CLI and returns the exit code.
func Run(ctx context.Context, o Options) int {
	// One more byte shows that the event is too long.
	text, err := io.ReadAll(io.LimitReader(o.In, agentcli.EventBytesMax+1))
	if err != nil {
		return agentcli.Block(o.Err, "failed to read the event: "+err.Error())
	}
	return o.handle(ctx, text, &agentcli.Versions{})
}

// Serve handles the events that bizra-hook forwards to a service, until the context ends.
func Serve(ctx context.Context, home *homedir.Home, governor *govern.Governor, l net.Listener) {
	versions := &agentcli.Versions{}
	relay.Serve(ctx, l, func(ctx context.Context, c relay.Caller, event []byte) relay.Response {
		var out, errOut bytes.Buffer
		o := Options{Dir: home.Dir, Home: home, Governor: governor, Caller: c, Out: &out, Err: &errOut}
		code := o.handle(ctx, event, versions)
		return relay.Response{Code: code, Out: out.Bytes(), Err: errOut.Bytes()}
	})
}

func (o *Options) handle(ctx context.Context, event []byte, versions *agentcli.Versions) int {
	e, err := agentcli.ParseEvent(o.Caller.CLI, event)
	e.Caller = o.Caller
	if e.LostResult {
		o.noteGap(e.Session)
	}

	switch {
	case err == nil:
		return o.handleEvent(ctx, e, versions).Write(e, o.Out, o.Err)
	case e.Kind == agentcli.BeforeTool || e.Kind == agentcli.Other:
		return agentcli.Block(o.Err, err.Error())
	}
	_, _ = fmt.Fprintf(o.Err, "bizra-hook: %v\n", err) // the exit code reports the failure
	return agentcli.ExitFailed
}

// handleEvent passes an event of an agent CLI to the governor, and returns what the CLI is told. A failure to record
// becomes a warning.
func (o *Options) handleEvent(
	ctx context.Context, event *agentcli.Event, versions *agentcli.Versions,
) *agentcli.Response {
	reply := &agentcli.Response{}
	isEmptyPrompt := event.Kind == agentcli.Prompt && event.Prompt == ""
	if event.Kind == agentcli.Other || isEmptyPrompt || event.Kind == agentcli.SubagentEnd {
		return reply
	}

	call := CallOf(event)
	probe := event.ProbeResponse()
	var err error
	// A probe always opens the home, because it must also show that this works.
	if o.Governor == nil || probe != nil {
		err = o.open()
		if err == nil {
			defer o.Home.Close()
		}
	}

	if event.Tool != "" {
		call.AgentVersion = versions.Of(event)
	}

	session := record.Session{Agent: call.Agent, ID: call.Session, Dir: call.Dir, Refused: FindRefusal, PerTurn: true}

	switch {
	case err != nil && event.Kind == agentcli.BeforeTool:
		return responseOf(govern.DecideWithoutHome(call, o.Dir, err))
	case err != nil && (event.Kind == agentcli.AfterTool || event.Kind == agentcli.Prompt || event.Continues):
		o.noteGap(event.Session)
	case err != nil:
	case probe != nil:
		return probe
	case event.Kind == agentcli.BeforeTool:
		// Claude Code writes the transcript of a fork only after the session has begun.
		o.Governor.LoadHistory(ctx, call, historyOf(event, call))
		return responseOf(o.Governor.Before(ctx, call))
	case event.Kind == agentcli.AfterTool:
		err = o.Governor.After(ctx, call, resultOf(event, reply))
	case event.Kind == agentcli.Prompt:
		err = o.Governor.Prompt(ctx, session, event.Prompt)
		err = cmp.Or(err, o.Governor.End(ctx, session)) // a CLI does not report the end of an interrupted turn
	case event.Kind == agentcli.SessionBegin:
		if event.Continues {
			err = o.Governor.ExpectHistory(ctx, session)
		}
		err = cmp.Or(err, o.briefSession(ctx, session, reply))
	default:
		err = o.Governor.End(ctx, session)
	}

	if err != nil {
		reply.Warning = "bizra could not record this event: " + record.ExplainFault(err)
	}
	return reply
}

// briefSession tells a new session what it should know.
func (o *Options) briefSession(ctx context.Context, session record.Session, reply *agentcli.Response) error {
	heldBack, err := o.Governor.Begin(ctx, session)
	if err != nil {
		return err
	}

	current, err := o.Home.Current()
	if err != nil {
		return err
	}

	briefing, err := memory.New(current, session.Agent, session.Dir).Briefing(ctx)
	reply.Context = briefing.ForAgent
	reply.Warning = strings.TrimSpace(heldBack + "\n\n" + briefing.ForUser)
	return err
}

func (o *Options) open() (err error) {
	if o.Dir == "" {
		if o.Dir, err = userhome.ForHook(o.Caller.CLI); err != nil {
			return err
		}
	}
	if o.Home, err = homedir.Open(o.Dir); err != nil {
		return err
	}

	o.Governor = govern.New(o.Home)
	erasure.Enable(o.Home)
	return nil
}

// CallOf returns the tool call in an event, without the version of the CLI.
func CallOf(e *agentcli.Event) *policy.Call {
	c := &policy.Call{
		Agent:        e.CLI,
		Session:      e.Session,
		ID:           e.Call,
		Tool:         e.Tool,
		MCP:          e.MCP,
		Input:        e.Input,
		Dir:          e.Directory,
		CanAsk:       e.Kind == agentcli.BeforeTool && e.CanAsk(),
		PerTurn:      true,
		Event:        e.Name,
		Subagent:     e.Subagent,
		SubagentType: e.SubagentType,
		Permissions:  e.Mode,
		Transcript:   e.Transcript,
	}
	if cli := agentcli.Lookup(e.CLI); cli != nil {
		c.Agent = cli.Agent
	}

	// Claude Code notes the refusal of a subagent's call in that subagent's transcript.
	if main, isLines := strings.CutSuffix(e.Transcript, ".jsonl"); isLines && e.Subagent != "" {
		c.Transcript = main + "/subagents/agent-" + e.Subagent + ".jsonl"
	}
	return c
}

func resultOf(e *agentcli.Event, a *agentcli.Response) govern.Result {
	r := govern.Result{Failed: e.Failed, Uncertain: e.Uncertain, Output: e.Response, Warn: func(text string) {
		a.Context = strings.TrimSpace(a.Context + " " + text)
		a.Warning = a.Context
	}}
	r.Interrupted = e.Interrupted
	if cli := agentcli.Lookup(e.CLI); cli != nil {
		r.UncheckedWarning = cli.UncheckedWarning
	}
	if r.Output == nil {
		r.Output, _ = json.Marshal(e.Error) // a string can always be encoded
	}
	return r
}

func responseOf(d govern.Decision) *agentcli.Response {
	a := &agentcli.Response{Verdict: d.Verdict, Reason: d.Message(), Warning: d.Warning}
	if d.SkipPrompt {
		a.Reason = "No rule blocks this call."
	} else if d.Verdict == effect.Allow {
		a.Verdict = "" // the CLI's own permissions decide
	}
	return a
}

// FindRefusal is the [record.RefusalFinder] of agent CLIs. Claude Code sends no event after a refusal, but notes it in
// its transcript.
func FindRefusal(transcript, id string) string {
	switch agentcli.FindRefusal(transcript, id) {
	case agentcli.ByPerson:
		return store.ResultRefused
	case agentcli.ByCLI:
		return store.ResultBlocked
	default:
		return ""
	}
}
