package e2e

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

const decisionsDir = "../testdata/decisions/"

// tableCall is a row of calls.json, which explains the fields. The tests of the other SDKs read the same file.
type tableCall struct {
	Name, Tool    string
	Input         json.RawMessage
	Expect, Rule  string
	Private       bool
	NoDirectories bool `json:"no_directories"`
	Differs       map[string]string

	id string
}

func (c *tableCall) attachmentMode() string {
	if c.Private {
		return client.AttachmentsNone
	}
	return client.AttachmentsBeside
}

// TestVerdict_IsSameForEveryIntegration sends one table of calls to a region in every way that a call can take.
func TestVerdict_IsSameForEveryIntegration(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile(decisionsDir + "policy.yaml")
	check.NoError(t, err)
	policy, err := constitution.Parse(text)
	check.NoError(t, err)

	policy.Limits.OpenRegistration = true
	node, err := nodetest.Start(t.Context(), func(d *federation.Document) { d.Constitution = *policy })
	check.NoError(t, err)
	defer node.Stop()

	for _, way := range []struct {
		name, kind string
		decide     func(*caller, *tableCall) (verdict, answer string)
	}{
		{"check", "", (*caller).decideByCheck},
		{"hook", "", (*caller).decideByHook},
		{"guard", "", (*caller).decideByGuard},
		{"mcp", "", (*caller).decideByMCP},
		{"step", "", (*caller).decideBySessionStep},
		{"http", "client", (*caller).decideByHTTP},
		{"go", "client", (*caller).decideBySDK},
	} {
		t.Run(way.name, func(t *testing.T) {
			from, calls := newCaller(t, node.URL, way.name)
			day := time.Now().UTC().Day()
			for i, call := range calls {
				call.id = fmt.Sprint(way.name, i)
				got, answer := way.decide(from, &call)

				// Daily limits start again at midnight.
				if call.Rule == "daily-stock" && time.Now().UTC().Day() != day {
					continue
				}

				want := cmp.Or(call.Differs[way.name], call.Differs[way.kind], call.Expect)
				if got != want || (want != "allow" && !strings.Contains(answer, call.Rule)) {
					t.Errorf("%s: got %s, want %s (rule %q): %s", call.Name, got, want, call.Rule, answer)
				}
			}
		})
	}
}

// caller is a user with a project, whose machine and key belong to a region.
type caller struct {
	*user
	node, project, keyFile string
	region                 *client.Client
	key                    pci.Signer
}

func newCaller(t *testing.T, node, name string) (*caller, []tableCall) {
	t.Helper()
	c := &caller{user: newUser(t), node: node, region: Client(t, []string{node})}
	c.project = filepath.Join(c.home, "shop")
	c.keyFile = filepath.Join(c.home, "agent.key")

	var table struct {
		Files map[string]string
		Calls []tableCall
	}
	text, err := os.ReadFile(decisionsDir + "calls.json")
	check.NoError(t, err)
	filled := strings.NewReplacer("$HOME", c.home, "$PROJECT", c.project).Replace(string(text))
	if err := json.Unmarshal([]byte(filled), &table); err != nil || len(table.Calls) == 0 {
		t.Fatalf("calls.json has %d calls: %v", len(table.Calls), err)
	}

	check.NoError(t, os.MkdirAll(filepath.Join(c.project, ".git"), 0o700))
	for file, content := range table.Files {
		check.NoError(t, os.WriteFile(filepath.Join(c.project, file), []byte(content), 0o600))
	}

	// Only this first proof names the agent. Our clients must then find the name of the key.
	c.mustRun("keygen", "--out", c.keyFile)
	c.mustRun("session", "open", name, "--node", node, "--key", c.keyFile, "--agent-id", name)
	c.key, err = pci.LoadKey(c.keyFile)
	check.NoError(t, err)

	machine, err := homedir.Open(filepath.Join(c.home, ".bizra"))
	check.NoError(t, err)
	check.NoError(t, machine.Configure(func(config *settings.Config) {
		config.Name = name + "-machine"
		config.Nodes = []string{node}
	}))
	_, err = machine.Refresh(t.Context())
	check.NoError(t, err)
	return c, table.Calls
}

// runInProject runs a program with a line of input, and decodes its output into answer.
func (c *caller) runInProject(answer any, line, program string, args ...string) string {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), Patience)
	defer cancel()

	var log bytes.Buffer
	command := c.command(ctx, program, args...)
	command.Dir = c.project
	command.Stdin = strings.NewReader(line + "\n")
	command.Stderr = &log

	out, exit := command.Output() // a denial has an exit code
	if err := json.Unmarshal(out, answer); err != nil {
		c.t.Fatalf("%s %v ended with %v and printed %q, want one JSON object: %s", program, args, exit, out, &log)
	}
	return string(out)
}

func (c *caller) decideByCheck(call *tableCall) (verdict, answer string) {
	var result struct{ Verdict outcome.Verdict }
	answer = c.runInProject(&result, "", c.program, "check", "--json", "--tool", call.Tool, "--args", string(call.Input))

	decisions := map[outcome.Verdict]string{outcome.Allowed: "allow", outcome.Held: "ask", outcome.Denied: "deny"}
	return decisions[result.Verdict], answer
}

func (c *caller) decideByHook(call *tableCall) (verdict, answer string) {
	event := fmt.Sprintf(`{"hook_event_name":"PreToolUse","permission_mode":"default","transcript_path":"s.jsonl",`+
		`"session_id":%q,"tool_use_id":%[1]q,"cwd":%q,"tool_name":%q,"tool_input":%s}`,
		call.id, c.project, call.Tool, call.Input)

	var result struct {
		HookSpecificOutput struct{ PermissionDecision string }
	}
	answer = c.runInProject(&result, event, builtPrograms(c.t).hook)
	return askedOr(answer, cmp.Or(result.HookSpecificOutput.PermissionDecision, "allow")), answer
}

// askedOr recognizes a call that is stopped only until somebody approves it.
func askedOr(answer, verdict string) string {
	if strings.Contains(answer, "bizra approve") {
		return "ask"
	}
	return verdict
}

func (c *caller) decideByGuard(call *tableCall) (verdict, answer string) {
	line := fmt.Sprintf(`{"id":1,"op":"begin","agent":"bot","session":%q,"call":"1","tool":%q,"input":%s,"dir":%q}`,
		call.id, call.Tool, call.Input, c.project)

	var result guardResponse
	answer = c.runInProject(&result, line, builtPrograms(c.t).guard)
	if result.Approval != "" {
		return "ask", answer
	}
	return result.Decision, answer
}

func (c *caller) decideByMCP(call *tableCall) (verdict, answer string) {
	const server = `s/.*"id":([^,}]+).*/{"jsonrpc":"2.0","id":\1,"result":{"tools":[],"content":[],"ran":true}}/`
	line := fmt.Sprintf(`{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":%q,"arguments":%s}}`,
		strings.TrimPrefix(call.Tool, "mcp__shop__"), call.Input)

	var response struct{ Result struct{ Ran bool } }
	answer = c.runInProject(&response, line, c.program, "mcp", "--name", "shop", "--", "sed", "-uE", server)
	if response.Result.Ran {
		return "allow", answer
	}
	return askedOr(answer, "deny"), answer
}

func (c *caller) decideBySessionStep(call *tableCall) (verdict, answer string) {
	var receipt outcome.Receipt
	c.runInProject(&receipt, "", c.program, "session", "step", call.id, "--node", c.node, "--key", c.keyFile,
		"--tool", call.Tool, "--args", string(call.Input), "--attachments", call.attachmentMode())
	return verdictOfReceipt(&receipt)
}

// decideByHTTP signs and posts an envelope without the SDK's help.
func (c *caller) decideByHTTP(call *tableCall) (verdict, answer string) {
	input := string(call.Input)
	if call.Private {
		input = fmt.Sprintf(`{"digest":"%064d","ref":"%032d"}`, 0, 0)
	}

	policy, err := c.region.Policy(c.t.Context())
	check.NoError(c.t, err)
	fields := fmt.Sprintf(`"region":%q,"session":%q,"tool":%q,"input":%s`, policy.Region, call.id, call.Tool, input)
	if !call.NoDirectories {
		fields += fmt.Sprintf(`,"directories":{"dir":%q,"project":%[1]q,"home":%q}`, c.project, c.home)
	}

	data, err := pci.Parse([]byte("{"+fields+"}"), pci.Limits{})
	check.NoError(c.t, err)
	envelope, err := pci.Sign(pci.Draft{
		AgentType: pci.AgentPAT, AgentID: "http", Action: action.SessionTransition, Data: data,
		PolicyHash: policy.PolicyHash, StateHash: policy.DocumentDigest, IhsanScore: 1, SNRScore: 1,
	}, c.key)
	check.NoError(c.t, err)

	body := bytes.NewReader(envelope.Canonical())
	request, err := http.NewRequestWithContext(c.t.Context(), http.MethodPost, c.node+"/v1/proofs", body)
	check.NoError(c.t, err)
	request.Header.Set("Content-Type", wire.MediaJSON)
	response, err := http.DefaultClient.Do(request)
	check.NoError(c.t, err)
	defer response.Body.Close()

	var receipt outcome.Receipt
	check.NoError(c.t, json.NewDecoder(response.Body).Decode(&receipt))
	return verdictOfReceipt(&receipt)
}

func (c *caller) decideBySDK(call *tableCall) (verdict, answer string) {
	directories := client.Directories{Dir: c.project, Project: c.project, Home: c.home}
	sender := client.Sender{Key: c.key, Directories: directories, Attachments: call.attachmentMode()}
	recorder, err := c.region.OpenSession(c.t.Context(), call.id, sender)
	check.NoError(c.t, err)

	run := func(context.Context) error { return nil }
	receipt, err := recorder.Do(c.t.Context(), client.Action{Tool: call.Tool, Input: call.Input}, run)
	if receipt == nil {
		return "no receipt", fmt.Sprint(err)
	}
	return verdictOfReceipt(receipt)
}

func verdictOfReceipt(receipt *outcome.Receipt) (verdict, answer string) {
	answer = fmt.Sprintf("%s %+v", receipt.Message, receipt.Ruling)
	switch {
	case receipt.Fate == nil:
		return "not evaluated", answer
	case receipt.Accepted():
		return "allow", answer
	case receipt.Reason == outcome.ReasonApprovalNeeded:
		return "ask", answer
	default:
		return "deny", answer
	}
}
