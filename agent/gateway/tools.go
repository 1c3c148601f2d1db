package gateway

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/hook/agentcli"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/governance/effect"
)

// conversation returns [policy.Call.Conversation]. The other headers that name a session are those of agent CLIs.
func (x *exchange) conversation() string { return x.r.Header.Get(HeaderSession) }

// sessionName returns the name that the client has given to its session, or "".
func (x *exchange) sessionName() string { return cmp.Or(x.conversation(), x.cliSession()) }

func (x *exchange) cliSession() string {
	get := x.r.Header.Get
	return cmp.Or(get("X-Claude-Code-Session-Id"), get("Session-Id"), get("Session_id"))
}

// endUser returns [policy.Call.User]. An agent CLI puts its session there, but its approvals must survive a restart.
func (x *exchange) endUser() string {
	if x.cliSession() != "" {
		return ""
	}
	return x.request.EndUser()
}

// toolCall returns what the governor knows about a call before its tool. The legacy function_call has no id.
func (x *exchange) toolCall(id string) policy.Call {
	return policy.Call{
		Agent:        x.token.Agent,
		Session:      x.session,
		Conversation: x.conversation(),
		Budget:       x.sessionName(),
		Dir:          x.token.Dir,
		ID:           cmp.Or(id, "no id"),
		Context:      x.facts,
		Event:        policy.EventGateway,
	}
}

// reportResults records the results of the calls in the model's last response. It does so while the backend works,
// because it waits for the disk. The caller must wait for x.reporting.
func (g *gateway) reportResults(x *exchange) {
	request := x.request
	x.learn = sync.OnceValue(func() error { return g.reportNewTexts(x, request) })

	// Without tools, a request is often an agent's own chore: its "user" may be a web page that is to be summarized.
	if request.HasTools() {
		x.reporting.Go(func() { _ = x.learn() }) // the evaluator reports the error
	}

	if len(x.request.Results) == 0 {
		return
	}
	x.reporting.Go(func() {
		for _, r := range x.request.Results {
			// After an error, the call stays without a result.
			_ = g.governor.AfterGatewayCall(context.WithoutCancel(x.r.Context()), x.toolCall(r.ID), govern.Result{
				Failed:    r.Failed,
				Uncertain: !r.HasStatus,
				Output:    r.Output,
			})
		}
	})
}

// argumentsBytesMax limits the arguments of all calls in a response. No model writes that much, and evaluating takes
// many times their size in memory.
const argumentsBytesMax = 2 << 20

// newEvaluator returns the evaluator of a response's tool calls. It cannot ask a person, so such a call is denied until
// it has a signed approval.
func (g *gateway) newEvaluator(ex *exchange) dialect.Evaluator {
	return func(calls []dialect.ToolCall) []string {
		ex.reporting.Wait()                          // a new call may have the id of an earlier one
		ctx := context.WithoutCancel(ex.r.Context()) // a client that hangs up must not keep a call out of the record

		// A client that is gone gets no call, so none may use an approval.
		if ex.r.Context().Err() != nil {
			return slices.Repeat([]string{"The client has disconnected."}, len(calls))
		}

		denials := make([]string, len(calls))
		size := 0
		for i, made := range calls {
			size += len(made.Arguments)
			if size > argumentsBytesMax {
				denials[i] = fmt.Sprintf("The tool call arguments in this response exceed the limit of %d MiB. "+
					"Make smaller calls.",
					argumentsBytesMax>>20)
				continue
			}

			if err := ex.learn(); err != nil {
				denials[i] = "bizra failed to record where the content of this " +
					"request came from: " + record.ExplainFault(err)
				continue
			}

			c := ex.toolCall(made.ID)
			input, err := policy.ParseInput(made.Arguments)
			c.User = ex.endUser()
			c.MCP = agentcli.ReadToolName(c.Agent, made.Name, c.Dir)
			c.Tool = c.MCP.Tool()
			c.Input = input
			g.ignoreEchoes(ex, &c)
			if err != nil {
				denials[i] = "bizra failed to parse the arguments of this call: " + err.Error()
			} else if d := g.governor.Before(ctx, &c); d.Verdict != effect.Allow {
				denials[i] = cmp.Or(d.Message(), "bizra denied this call.")
			}
		}

		return denials
	}
}
