package govern

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/guard"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// Two doors may see one call: an agent CLI's hook, and the gateway, an SDK's adapter or the MCP proxy. Each judges it.
// If the second one allows it, the first one's note is its only record. An agent may find a way to write notes, so only
// the region can show that the first door has used an approval.

// sharedWithin is how long after its use an approval lets the call pass a second door. The CLI may ask a question of
// its own in between.
const sharedWithin = 10 * time.Minute

// firstDoor is the note that another door has stored for a call.
type firstDoor struct {
	runningCall
	path, event string
}

// findFirstDoor returns the note of another door for a call with the same id, tool and input, or nil.
func (g *Governor) findFirstDoor(c *Call) *firstDoor {
	if c.ID == "" || c.Event == EventGateway {
		return nil
	}

	session := keyOf(c.Session)
	if c.Event == EventMCP {
		session = "*"
	}

	for _, path := range g.glob(dirPending, session, notePrefix(c)+"*.json") {
		first := &firstDoor{path: path}
		if found, _ := readIfWhole(path, &first.runningCall); !found || first.Data.Meta == nil { // at worst, the call is recorded twice
			continue
		}
		if second, _ := first.Data.Meta["second_door"].(map[string]any); c.Event == EventMCP && second != nil && (first.Gist == "" || second["event"] == EventMCP) {
			continue // a proxy asks once for each run, so its client has repeated the id
		}

		first.event, _ = first.Data.Meta["event"].(string)
		if first.event != c.Event && first.Input == g.inputDigest(c) && c.hasTool(first.Tool) ||
			first.Gist != "" && first.Gist == g.gist(c.Tool, c.Input) {
			return first
		}
	}

	return nil
}

// hasTool reports whether another door's name of a tool is that of the call. A CLI and the proxy have their own names
// for a server.
func (c *Call) hasTool(other string) bool {
	_, name, _ := strings.Cut(strings.TrimPrefix(c.Tool, "mcp__"), "__")
	return other == c.Tool || c.Event == EventMCP && strings.HasPrefix(other, "mcp__") && strings.HasSuffix(other, "__"+name)
}

// gist returns a digest that is equal for a call as the model wrote it and as a CLI shows it to its hooks. Codex shows
// only the command or the patch, under other names, and Claude Code adds a default.
func (g *Governor) gist(tool string, input pci.Value) string {
	arguments := argumentsOf(input)
	if command, isCommand := guard.Subject(tool, arguments); isCommand {
		return g.keyed("command", command)
	}
	if tool == "apply_patch" && len(arguments) == 1 {
		return g.keyed("patch", string(marshal(slices.Collect(maps.Values(arguments)))))
	}

	members := membersOf(input)
	if arguments["replace_all"] == false {
		delete(members, "replace_all")
	}
	if input.Kind() != pci.ObjectKind {
		members[""] = input
	}
	return g.keyed("gist", string(marshal([]any{tool, members})))
}

// takeOver ends the gateway's record of a call that a hook does not simply allow. The hook's own record says what
// became of the call.
func (g *Governor) takeOver(ctx context.Context, first *firstDoor, c *Call) error {
	if first == nil || first.event != EventGateway || c.Event == EventMCP {
		return nil
	}
	step := first.unresolved(ResultBlocked, "the gateway passed a tool call, and a hook stopped it")
	return g.putCall(ctx, c.Session, &first.runningCall, noteName(c, &first.runningCall), &LogLine{ID: first.Record, Result: ResultBlocked}, func(*turn) []Step {
		return []Step{step}
	})
}

// AfterPassed is [Governor.After] for the gateway, which knows only the id of the call; c has no Tool and no Input. It
// does nothing unless the gateway has passed the call and no door has reported its result.
func (g *Governor) AfterPassed(ctx context.Context, c Call, r Result) error {
	p, err := g.findPending(&c)
	if err != nil || p == nil || p.Gist == "" || p.Agent != g.AgentID(c.Agent) {
		return err
	}
	c.Tool = p.Tool
	if c.Input, err = ParseInput(marshal(p.Input)); err != nil { // the digest is enough to notice a loop
		return err
	}
	return g.After(ctx, &c, r)
}

// join adds what the second door knows to the first one's note.
func (g *Governor) join(first *firstDoor, c *Call, j *Judgment, earlier *answers) error {
	if c.Event == EventMCP { // the hook reports the result, in its own session
		earlier.add(g.resultKey(c), answer{record: first.Record})
	}
	first.Input = g.inputDigest(c) // the result comes with this form of the input
	c.describeTool(first.Data.Meta)
	first.Data.Meta["second_door"] = map[string]any{"event": c.Event, "effects": j.Effects}
	return writeJSON(first.path, &first.runningCall, false)
}

// approvedPurpose returns the part of a session's name that says for which door and call it uses an approval.
func approvedPurpose(event any, id string) string {
	return "approved-" + shortDigest(marshal([]any{event, id}))[:16]
}

// sharesApproval reports whether the region shows that the first door has used an approval for this call, which still
// runs.
func (g *Governor) sharesApproval(ctx context.Context, first *firstDoor, c *Call, j *Judgment) bool {
	if first == nil || first.Request == nil || !strings.HasPrefix(first.Session, g.sessionPrefix(approvedPurpose(first.event, c.ID))) {
		return false
	}

	w := *first.Request
	w.Input = c.Input
	written, err := ParseInput(w.Text) // only the gateway's note has it
	sameGist := err == nil && g.gist(w.Tool, written) == g.gist(c.Tool, c.Input)
	if sameGist {
		w.Input = written
	}

	id := g.callID(&w) // the approver has signed it, so it proves the rest of w
	if id != first.Data.Approval {
		s, err := g.standingOf(c, j)
		if err != nil || !g.covers(s, c) {
			return false
		}
		id = s.ID
	} else if !sameGist && !c.hasTool(w.Tool) || !g.isAlsoFor(&w, c, j) {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, standingWithin)
	defer cancel()

	region := g.newSubmitter(true).region
	defer region.Close()

	s, err := region.Session(ctx, first.Session)
	if err != nil || s.Last.State != stateComputing || time.Since(time.UnixMilli(int64(s.Opened))) > sharedWithin {
		return false
	}

	list, err := region.Approvals(ctx, s.Opener)
	return err == nil && slices.ContainsFunc(list.Approvals, func(a client.Approval) bool {
		if a.Once {
			return a.Call == id && a.Spent != nil && *a.Spent == s.Last.Index
		}
		return a.Call == id && a.Spent == nil && (a.Rule != "" || time.Now().UnixMilli() < int64(a.Until))
	})
}

// isAlsoFor reports whether a call that a person approved at the first door has all that a rule is against at the
// second.
func (g *Governor) isAlsoFor(w *ApprovalRequest, c *Call, j *Judgment) bool {
	atHook := g.tools.apply(&Call{Tool: w.Tool})
	if c.Event != EventMCP && w.Folder != c.Folder || w.ToolVersion != c.toolVersion() && w.ToolVersion != atHook.toolVersion() {
		return false
	}
	rest := slices.DeleteFunc(slices.Clone(j.Effects), func(e effect.Effect) bool {
		return slices.Contains(w.Effects, e)
	})
	p, _ := g.policyOrDefault()
	return effect.Decide(p.Rules, rest).Verdict == effect.Allow && (p.signed == nil || effect.Decide(p.signed.Rules, rest).Verdict == effect.Allow)
}

// isFor reports whether a waiting call is the one in mine. Within a session, the two doors may have different names for
// the agent.
func (g *Governor) isFor(w, mine *ApprovalRequest, session string) bool {
	if w.Call == mine.Call || w.InSession != g.keyed("in-session", w.Call+session) {
		return w.Call == mine.Call
	}
	renamed := *mine
	renamed.AgentID = w.AgentID
	return g.callID(&renamed) == w.Call
}
