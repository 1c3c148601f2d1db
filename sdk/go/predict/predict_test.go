package predict_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/effect"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/outcome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/predict"
)

const listing = `{"session":"s","to":"computing","operation":"list_files","operation_type":"shell","intent":"list files",
	"input":{"command":"ls"},"meta":{"description":"see what is there"},"effects":[{"does":"read","what":"files","where":"project"}]}`

func ask(data string) client.Question {
	return client.Question{
		AgentID:    "alice",
		Action:     "session.transition",
		Data:       json.RawMessage(data),
		IhsanScore: 0.99,
		SNRScore:   0.95,
	}
}

func TestAMemoryThatARuleMatchesIsNotPredictedToPass(t *testing.T) {
	j := predict.New(new(fsmtest.Constitution("version: 3\nextends: default")))
	for scope, matches := range map[string]bool{"person": false, "team:web": true} {
		q := ask(`{"scope":"` + scope + `"}`)
		q.Action = "memory.store"
		if _, err := j.Predict(q, predict.AgentStatus{}); (err != nil) != matches {
			t.Errorf("scope %s gives the error %v, want one: %t", scope, err, matches)
		}
	}
}

// TestPredict checks the order of the gates, including those that depend on the region's knowledge.
func TestPredict(t *testing.T) {
	law := fsmtest.Constitution("version: 3\nrules: [{name: home, deny: {does: delete, where: home}, message: Delete files of the project only.}]")
	j, err := predict.Parse(law.Canonical())
	if err != nil {
		t.Fatal(err)
	}

	noon := time.Date(2026, 3, 2, 12, 0, 0, 0, time.UTC)
	at := func(d time.Duration) outcome.Time { return outcome.Time(noon.Add(d).UnixMilli()) }
	agent := func(edit func(*client.AgentRecord)) predict.AgentStatus {
		a := &client.AgentRecord{
			Agent:   client.Agent{AgentID: "alice", AgentType: "PAT", Owner: "acme"},
			Conduct: outcome.Conduct{AgentStatus: client.AgentStatus{ClaimMax: 1, MeasuredSNR: 1}},
			LogTime: at(0),
		}
		edit(a)
		return predict.AgentStatus{Region: "eu", Known: true, Agent: a, Now: noon.Add(time.Minute)}
	}

	removal := strings.Replace(listing, `"read","what":"files","where":"project"`, `"delete","what":"files","where":"home"`, 1)
	fine := agent(func(*client.AgentRecord) {})
	for _, c := range []struct {
		name   string
		q      client.Question
		s      predict.AgentStatus
		by     string
		says   string
		toPass int
	}{
		{"all well", ask(listing), fine, client.DecidedByNone, "The proof would pass", 0},
		{"the region was not asked", ask(listing), predict.AgentStatus{}, client.DecidedByNone, "", 0},
		{"unknown agent", ask(listing), predict.AgentStatus{Known: true}, client.DecidedByAgent, "not registered", 1},
		{
			"unknown agent with open registration", ask(listing),
			predict.AgentStatus{Known: true, Open: true},
			client.DecidedByNone, "", 0,
		},
		{"a rule", ask(removal), fine, client.DecidedByRule, `"home"`, 1},
		{
			"the scores", ask(strings.Replace(listing, "shell", "unknown", 1)), fine, client.DecidedByFate,
			"transparency", 1,
		},
		{
			"revoked", ask(removal), agent(func(a *client.AgentRecord) { a.Revoked = at(-time.Hour) }),
			client.DecidedByAgent, "revoked", 2,
		},
		{
			"muted", ask(listing),
			agent(func(a *client.AgentRecord) { a.Breaker, a.Until = outcome.Muted, at(5*time.Minute) }),
			client.DecidedByAgent, "muted until", 1,
		},
		{
			"a mute that has ended", ask(listing),
			agent(func(a *client.AgentRecord) { a.Breaker, a.Until = outcome.Muted, at(30*time.Second) }),
			client.DecidedByNone, "", 0,
		},
		{"a claim above the record", ask(listing), agent(func(a *client.AgentRecord) {
			a.ClaimMax = 0.9
			a.MeasuredSNR = 0.8
		}), client.DecidedBySNR, "at most 0.9100", 1},
		{"the claim before the rule", ask(removal), agent(func(a *client.AgentRecord) {
			a.ClaimMax = 0.9
			a.MeasuredSNR = 0.8
		}), client.DecidedBySNR, "at most 0.9100", 2},
		{"a record that has improved since", ask(listing), agent(func(a *client.AgentRecord) {
			a.ClaimMax, a.MeasuredSNR, a.LogTime = 0.9, 0.8, at(-10*time.Minute)
		}), client.DecidedByNone, "", 0},
	} {
		got, err := j.Predict(c.q, c.s)
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		if got.DecidedBy != c.by || got.Passed != (c.by == client.DecidedByNone) || !strings.Contains(got.Message, c.says) || len(got.ToPass) != c.toPass ||
			got.Fate == nil || got.PolicyHash != law.PolicyHash() {
			t.Errorf("%s: %+v", c.name, got)
		}
		if c.by == client.DecidedByRule && (got.Ruling == nil || got.Ruling.Rule != "home" || got.Ruling.Verdict != effect.Deny) {
			t.Errorf("%s: ruling %+v", c.name, got.Ruling)
		}
	}

	low := ask(removal)
	low.IhsanScore = 0.5
	if got, err := j.Predict(low, fine); err != nil || got.DecidedBy != client.DecidedByIhsan {
		t.Errorf("ihsan: %+v, %v", got, err)
	}

	old := ask(listing)
	old.PolicyHash = "x"
	if got, err := j.Predict(old, fine); err != nil || got.DecidedBy != client.DecidedByPolicy {
		t.Errorf("policy: %+v, %v", got, err)
	}

	for _, data := range []string{"", "x", `"x"`, `{"to":"nowhere","session":"s"}`} {
		if _, err := j.Predict(ask(data), fine); pci.CodeOf(err) != pci.RejectSchema {
			t.Errorf("data %q: %v", data, err)
		}
	}
}
