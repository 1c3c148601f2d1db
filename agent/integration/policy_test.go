package integration_test

import (
	"bytes"
	"cmp"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/bizra/bizra/agent/govern"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/governtest"
	"github.com/bizra/bizra/agent/policy"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/governance/reputation"
	"github.com/bizra/bizra/node/nodetest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/test/kit/check"
)

// policyCall is a call in testdata/policies.yaml.
type policyCall struct {
	Expect                     effect.Verdict
	Tool, Agent, Session, Says string
	Args, Context              map[string]any
	Teams                      []string
	At                         string // time of a day in January, in UTC
	CanAsk                     bool   `yaml:"can_ask"` // the integration can ask a person
	Then, By                   string // what an approver does with the waiting call, and which one
}

// policyRun is a machine with the agents a and b, and its region.
type policyRun struct {
	*governtest.Home
	node      *nodetest.Node
	approvers map[string]client.Sender
	ran       int
}

func (r *policyRun) runCall(t *testing.T, id string, c *policyCall) (effect.Verdict, string) {
	t.Helper()
	if c.Args == nil {
		c.Args = map[string]any{} // as the SDKs send it
	}

	args := strings.ReplaceAll(string(homefile.Marshal(c.Args)),
		"AN_INVENTED_GITHUB_TOKEN", "ghp_"+"k3Jd8sLq0ZxV7bNm2WcY5tRf9HgA4uEi6PoT")
	call := governtest.CallWithID(t, id, c.Tool, args)
	call.Agent = cmp.Or(c.Agent, "a")
	call.Session = cmp.Or(c.Session, "1")
	call.CanAsk = c.CanAsk
	call.Context, _ = policy.ParseInput(homefile.Marshal(c.Context))

	// A real region needs the real clock, so only the evaluator sees another time.
	if c.At != "" {
		at, err := time.Parse(time.DateTime, "2027-01-05 "+c.At+":00")
		active, unread := governtest.Reopen(t, r.Home).Policy()
		check.NoError(t, err, unread)
		return policy.NewEvaluator(active).Simulate(call, policy.Environment{Now: at}).Verdict, ""
	}

	decision := r.Before(t.Context(), call)
	switch {
	case decision.Verdict == effect.Ask:
		t.Errorf("%s: a prompt approval would be enough, want a signature", c.Tool)
	case decision.Verdict == effect.Allow:
		check.NoError(t, r.After(t.Context(), call, govern.Result{Output: []byte(id)}))
		r.ran++
	case decision.Approval != "":
		r.decideRequest(t, decision.Approval, c)
		return effect.Ask, decision.Message()
	case decision.Rule == "" || decision.Warning != "":
		t.Errorf("%s: %+v, want that a rule denies it, and not a fault", c.Tool, decision)
	}
	return decision.Verdict, decision.Message()
}

// decideRequest finds a waiting call in the region, and decides it. The next call shows whether the region took that.
func (r *policyRun) decideRequest(t *testing.T, id string, c *policyCall) {
	t.Helper()
	governtest.Flush(t, r.Home)
	region := r.Connect(client.Config{})
	defer region.Close()

	requests, err := region.Inbox(t.Context(), client.InboxQuery{Call: governtest.CallIDOf(id)})
	if err != nil || len(requests) != 1 {
		t.Fatalf("the region's requests with the id %s: %v, %v; want one", id, requests, err)
	}

	request := &requests[0]
	switch c.Then {
	case "reject":
		_, err = region.Reject(t.Context(), request, "not this order", r.approvers[c.By])
	case "approve late":
		<-time.After(time.Until(time.UnixMilli(int64(request.Until) + 1)))
		fallthrough
	case "approve":
		_, err = region.Approve(t.Context(), client.GrantFor(request, time.Now().Add(time.Hour)), r.approvers[c.By])
	}
	check.NoError(t, err)
}

func startPolicy(t *testing.T, policy string, teamsOfA []string) *policyRun {
	t.Helper()
	written := fsmtest.Constitution("version: 1\n" + policy)
	node := startRegion(t, func(d *federation.Document) {
		d.Constitution.Rules = written.Rules
		d.Constitution.Tools = written.Tools
	})

	run := &policyRun{Home: governtest.NewHome(t, node.URL), node: node, approvers: map[string]client.Sender{}}
	for _, agent := range []operate.Agent{
		{ID: run.AgentID("a"), Owner: "ada", Teams: teamsOfA, Attended: true},
		{ID: run.AgentID("b"), Owner: "ada"},
		{ID: "owner", Owner: "ada", Approver: true},
		{ID: "finance", Owner: "fay", Approver: true, Teams: []string{"finance"}},
	} {
		key, err := pci.GenerateKey()
		if agent.Approver {
			run.approvers[agent.ID] = client.Sender{Key: key, AgentID: agent.ID}
		} else {
			key, err = run.Key(agent.ID)
		}
		check.NoError(t, err)

		agent.Key = key.Public()
		agent.Type = "PAT"
		submitAsOperator(t, run.Home, node, operate.RegisterAgent(agent))
	}

	_, err := run.Refresh(t.Context())
	check.NoError(t, err)
	return run
}

// TestPolicies runs policies that people write through a governor, and checks that its region decides alike.
func TestPolicies(t *testing.T) {
	check.E2E(t)

	var policies []struct {
		Name, Policy string
		Calls        []policyCall
	}
	text, err := os.ReadFile("testdata/policies.yaml")
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	check.NoError(t, err, decoder.Decode(&policies))

	for _, policy := range policies {
		t.Run(policy.Name, func(t *testing.T) {
			t.Parallel() // each mostly waits for its own region

			run := startPolicy(t, policy.Policy, policy.Calls[0].Teams)
			avoidMidnight()
			for i, call := range policy.Calls {
				got, reason := run.runCall(t, strconv.Itoa(i), &call)
				if got != call.Expect || !strings.Contains(reason, call.Says) {
					t.Errorf("call %d, %s %v: %s %q; want %s %q", i+1, call.Tool, call.Args, got, reason, call.Expect, call.Says)
				}
			}

			// A call about which the two disagree is recorded as suspended. So is a repeat after a final response.
			governtest.Flush(t, run.Home)
			recorded := summarize(readLedger(t, run.node))
			disagree := strings.Contains(recorded, "suspended") && policy.Calls[0].Then == ""
			if strings.Count(strings.ReplaceAll(recorded, "=done", "")+" ", "computing ") != run.ran || disagree {
				t.Errorf("the ledger has %q, want %d accepted calls, and the others refused", recorded, run.ran)
			}
		})
	}
}

// withTools leaves only a rule that no call meets, and declares two tools.
func withTools(d *federation.Document) {
	d.Constitution.Rules = []effect.Rule{{Name: "idle", Decision: effect.Deny, Match: effect.Match{Tool: []string{"idle"}}}}
	d.Constitution.Tools = effect.Declarations{
		"refund": {Does: "pays"},
		"purge":  {Does: "deletes", Arguments: map[string]string{"preview": "dry_run"}},
	}
}

func attachmentsOf(t *testing.T, h *governtest.Home, proof recordedProof) (all string) {
	t.Helper()
	c := h.Connect(client.Config{})
	defer c.Close()

	attachments, err := c.Attachments(t.Context(), proof.digest, "")
	check.NoError(t, err)
	for _, text := range attachments {
		all += text.Text
	}
	return all
}

func TestDisclosure_SendsInputOrDeniesCallBeforeItRuns(t *testing.T) {
	check.E2E(t)

	const credential = "AKIA" + "Q7ZP3MX2K6WD4TRB"
	long := strings.Repeat("x", attachment.TextBytesMax)
	digest := `{"entropy":0.5,"length":3,"sha256":"` + strings.Repeat("a", 64) + `"}`
	n := startRegion(t, withTools)

	for _, test := range []struct {
		name, tool, input string
		runs              bool
		sent              string // part of the attachments; "" if there are none
	}{
		{"an ordinary call", "Bash", `{"command":"make"}`, true, ""},
		{"a payment", "refund", `{"amount":20}`, true, `{"amount":20}`},
		{"its folders", "refund", `{}`, true, `"dir":"/home/ada/shop"`},
		{"a payment with a secret", "refund", `{"amount":20,"note":"` + credential + `"}`, true, `"amount":20`},
		{"a long payment", "refund", `{"note":"` + long + `"}`, false, ""},
		{"a payment with a digest", "refund", `{"note":` + digest + `}`, false, ""},
		{"a dry run", "purge", `{"preview":true}`, true, `{"preview":true}`},
		{"a long dry run", "purge", `{"preview":true,"note":"` + long + `"}`, true, ""},
		{"a real run", "purge", `{"preview":false}`, true, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := newManualHome(t, n.URL)
			_, seen := readLedgerFrom(t, n, 1<<40)
			call := governtest.NewCall(t, test.tool, test.input)

			want := "suspended"
			if test.runs {
				want = "computing=done"
				governtest.RunCall(t, h, call)
			} else if got := h.Before(t.Context(), call); got.Verdict != effect.Deny || got.Rule != "fate/disclose" {
				t.Fatalf("the answer is %+v, want a denial by %s", got, "fate/disclose")
			}
			governtest.Flush(t, h)

			proofs, _ := readLedgerFrom(t, n, seen)
			if summarize(proofs) != want || reputationOf(t, h) != reputation.Clean().Reputation {
				t.Fatalf("the ledger has %q with reputation %v, want %q at no cost", summarize(proofs), reputationOf(t, h), want)
			}
			sent := attachmentsOf(t, h, proofs[0])
			if !strings.Contains(sent, test.sent) || (sent == "") != (test.sent == "") || strings.Contains(sent, credential) {
				t.Errorf("the region has the attachments %.200q, want %q", sent, test.sent)
			}
		})
	}
}

func TestDisclosure_SendsInputOfUnattendedAgent(t *testing.T) {
	check.E2E(t)

	node := startRegion(t)
	home := governtest.NewHome(t, node.URL)
	key, err := home.Key(home.AgentID("a"))
	check.NoError(t, err)
	agent := operate.Agent{ID: home.AgentID("a"), Key: key.Public(), Owner: "ada", Type: "PAT"}
	submitAsOperator(t, home, node, operate.RegisterAgent(agent))
	_, err = home.Refresh(t.Context())
	check.NoError(t, err)

	governtest.RunCall(t, home, governtest.CallWithID(t, "1", "get_order", `{"order":7}`))
	governtest.Flush(t, home)
	calls := slices.DeleteFunc(readLedger(t, node), func(p recordedProof) bool { return p.data["tool"] == nil })
	if summarize(calls) != "computing=done" || !strings.Contains(attachmentsOf(t, home, calls[0]), `{"order":7}`) {
		t.Errorf("the ledger has %q, want an allowed call with its arguments", summarize(calls))
	}
}

func TestDisclose_DenialNamesSizeLimit(t *testing.T) {
	home := startRegionWithRules(t, asksLarge).newContainer()
	input := `{"amount":20,"note":"` + strings.Repeat("x ", attachment.TextBytesMax/2) + `"}`
	wantFinalDenial(t, home, governtest.NewCall(t, "refund", input), "exceeds the limit of 64 KiB")
}
