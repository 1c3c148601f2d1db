package client_test

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

var (
	policyHash = strings.Repeat("12", 32)
	headHash   = strings.Repeat("34", 32)
)

func TestComplete(t *testing.T) {
	key := pci.NewKeyFromSeed([32]byte{9})
	known := client.Context{PolicyHash: policyHash, Region: "a", StateHash: headHash}
	cases := map[string]struct {
		payload string
		data    string // canonical
		policy  string
		state   string
	}{
		"a step": {
			`{"action":"session.transition","data":{"session":"s","to":"active"}}`, `{"session":"s","to":"active"}`,
			policyHash, headHash,
		},
		"a step, explicit": {
			`{"action":"session.transition","data":{"session":"s","n":1.50},"state_hash":"","policy_hash":"x"}`,
			`{"n":1.50,"region":"a","session":"s"}`, "x", "",
		},
		"an opening": {
			`{"action":"session.open","data":{"session":"s"},"state_hash":""}`, `{"region":"a","session":"s"}`,
			policyHash, "",
		},
		"its own region": {
			`{"action":"session.open","data":{"session":"s","region":"b"},"state_hash":""}`,
			`{"region":"b","session":"s"}`, policyHash, "",
		},
	}

	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			p, err := client.ParsePayload([]byte(c.payload))
			if err != nil {
				t.Fatal(err)
			}

			env, err := client.Complete(p, client.Sender{Key: key}, known)
			if err != nil {
				t.Fatal(err)
			}
			if err := env.Verify(); err != nil {
				t.Error(err)
			}
			check.Equal(t, string(env.Payload.Data.AppendCanonical(nil)), c.data)
			check.Equal(t, env.Payload.PolicyHash, c.policy)
			check.Equal(t, env.Payload.StateHash, c.state)

			// The defaults.
			check.Equal(t, env.Metadata.IhsanScore, 1)
			check.Equal(t, env.Metadata.SNRScore, 1)
			check.Equal(t, env.Sender.AgentType, "PAT")
			check.Equal(t, env.Sender.AgentID, fmt.Sprintf("agent-%x", key.Public())[:22])
		})
	}

	if _, err := client.Complete(&client.Payload{}, client.Sender{}, known); err == nil {
		t.Error("signed without a key")
	}
}

// TestPayload_BuildsOnHeadMatchesReference compares Builds with the table of actions. The data of an action that
// continues a session begins with session.
func TestPayload_BuildsOnHeadMatchesReference(t *testing.T) {
	page, err := os.ReadFile("../../../docs/spec/protocol.md")
	if err != nil {
		t.Fatal(err)
	}

	rows := regexp.MustCompile("(?m)^\\| `([^`]+)` \\| (?:agent|operator|agent, operator) \\| (.*)").FindAllStringSubmatch(string(page), -1)
	if len(rows) < 19 {
		t.Fatalf("docs/spec/protocol.md has only %d actions", len(rows))
	}

	for _, row := range rows {
		p := client.Payload{Action: row[1]}
		if want := strings.HasPrefix(row[2], "`session"); p.BuildsOnHead() != want {
			t.Errorf("Builds of %s is %t, want %t as in docs/spec/protocol.md", p.Action, p.BuildsOnHead(), want)
		}
	}
}

func TestParsePayload_RejectsInvalidInput(t *testing.T) {
	for text, says := range map[string]string{
		``:                        "",
		`[]`:                      "object",
		`{"action":"x"}`:          "data",
		`{"data":{}}`:             "action",
		`{"action":"x","data":1}`: "data",
		`{"action":"x","data":{},"stat_hash":""}`: "stat_hash",
		`{"action":"x","data":{},"state_hash":1}`: "state_hash",
		`{"action":"x","action":"x","data":{}}`:   "",
	} {
		t.Run(text, func(t *testing.T) {
			_, err := client.ParsePayload([]byte(text))
			check.Equal(t, pci.CodeOf(err), pci.RejectSchema)
			checkErrorContains(t, err, says)
		})
	}
}

func FuzzParsePayload(f *testing.F) {
	f.Add([]byte(`{"action":"session.open","data":{"session":"s"}}`))
	f.Add([]byte(`{"action":"session.merge","data":{"session":1,"heads":[]},"state_hash":"","policy_hash":"p"}`))
	key := pci.NewKeyFromSeed([32]byte{9})
	f.Fuzz(func(t *testing.T, text []byte) {
		p, err := client.ParsePayload(text)
		if err != nil {
			return
		}

		_ = p.Session()
		env, err := client.Complete(p, client.Sender{Key: key}, client.Context{PolicyHash: policyHash, Region: "a"})
		if err != nil {
			return
		}
		check.Equal(t, env.Payload.Action, p.Action)
		check.NoError(t, env.Verify())
	})
}

// TestComplete_FetchesMissingFieldsFromNode checks that missing fields of a payload come from the region.
func TestComplete_FetchesMissingFieldsFromNode(t *testing.T) {
	tips := ""
	s := &fakeTransport{reply: func(_ int, r *http.Request, _ string) (*http.Response, error) {
		switch r.URL.Path {
		case "/v1/policy":
			return newResponse(200, wire.MediaJSON, `{"policy_hash":"`+policyHash+`","region":"a","document_digest":"`+headHash+`","constitution":{}}`), nil
		case "/v1/sessions/s":
			return newResponse(200, wire.MediaJSON, `{"session":"s","tips":[`+tips+`]}`), nil
		}
		return problemResponse(404), nil
	}}

	c := newClient(t, s, client.Config{})
	tip := func(h string) string { return `{"head":"` + h + `","state":"active"}` }
	for _, x := range []struct{ payload, tips, state, says string }{
		{`{"action":"session.open","data":{"session":"new"}}`, "", headHash, ""},
		{`{"action":"session.transition","data":{"session":"s","to":"active"}}`, tip(headHash), headHash, ""},
		{`{"action":"session.transition","data":{"session":"s","to":"active"}}`, "", "", "has ended"},
		{
			`{"action":"session.branch","data":{"session":"s","name":"b"}}`, tip(headHash) + "," + tip(policyHash), "",
			"2 tips: set state_hash to",
		},
		{
			`{"action":"session.transition","data":{"session":"s"},"state_hash":"` + policyHash + `"}`, "", policyHash,
			"",
		},
		{`{"action":"session.transition","data":{"session":"gone","to":"failed"}}`, "", "", `session "gone" not found`},
		{`{"session":"new","tool":"Bash"}`, "", headHash, ""},
		{`{"action":"session.transition","data":{}}`, "", "", "data.session"},
	} {
		t.Run(x.payload, func(t *testing.T) {
			tips = x.tips
			p, err := client.ParsePayload([]byte(x.payload))
			if err != nil {
				t.Fatal(err)
			}

			env, err := c.Complete(t.Context(), p, client.Sender{Key: pci.NewKeyFromSeed([32]byte{9})})
			if x.says != "" {
				checkErrorContains(t, err, x.says)
				return
			}
			check.NoError(t, err)
			check.Equal(t, env.Payload.StateHash, x.state)
			check.Equal(t, env.Payload.PolicyHash, policyHash)
		})
	}
}

func TestComplete_SignsOperatorActionAsOperator(t *testing.T) {
	sender := client.Sender{Key: pci.NewKeyFromSeed([32]byte{9})}
	signerOf := func(actionName string) string {
		payload := &client.Payload{Action: actionName, Data: mustParse(t, "{}")}
		return check.Must(client.Complete(payload, sender, client.Context{PolicyHash: policyHash})).Sender.AgentID
	}

	check.Equal(t, signerOf(action.SessionOpen), sender.ID())
	check.Equal(t, signerOf(action.RegionRecover), outcome.OperatorID(sender.Key.Public()))
}
