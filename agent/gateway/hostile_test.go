package gateway

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/bizra/bizra/agent/gateway/modelcall"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/models/dialect"
	"github.com/bizra/bizra/agent/settings"
)

func TestAKeyInAStreamIsNotRecorded(t *testing.T) {
	a := newStandIn(t, streams(opening+firstWord+strings.Replace(overloaded, "Overloaded", backendKey, 1)))
	h := twoInARow(t, a, a)

	// The gateway's own governor is in use, so the change comes from another one, as that of a command does.
	command, err := homedir.Open(h.home.Dir)
	noError(t, err)
	noError(t, command.Configure(func(c *settings.Config) { c.Record = settings.RecordFull }))
	if current, err := h.home.Current(); err != nil || current.Config.Record != settings.RecordFull {
		t.Fatalf("the gateway does not record in full: %v", err)
	}

	_, header := h.expect(http.StatusOK, pathMessages, question("a", `"stream":true,`))
	h.recorded(header.Get(HeaderProof))
	h.expectNotStored(backendKey)
}

// Sending a request again would also work, but a backend could then compute it twice for one record.
func TestNoConnectionToLlamaCppIsUsedAfterAStream(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			fmt.Fprint(w, `{"data":[{"id":"m","owned_by":"llamacpp"}]}`)
		} else if streams(opening+firstWord+ending)(w, r); !r.Close {
			t.Error("the gateway keeps the connection")
		}
	}))
	t.Cleanup(s.Close)
	newHarness(t, "backends: {b: {tier: edge, url: %q}}", s.URL).expect(http.StatusOK, pathMessages, question("m", `"stream":true,`))
}

func TestAPeerCannotReportImpossibleCounts(t *testing.T) {
	for claimed, want := range map[[3]int64][3]int64{
		{50, 40, 10}:                {50, 40, 10},
		{1 << 31, 1 << 31, 1 << 31}: {2148, 0, 10},
		{48, 1 << 31, 3}:            {48, 2100, 3},
	} {
		a := modelcall.Response{
			Body:         make([]byte, 10),
			InputTokens:  claimed[0],
			CachedTokens: claimed[1],
			OutputTokens: claimed[2],
		}
		limitCounts(&a, 100, 4096)
		if got := [3]int64{a.InputTokens, a.CachedTokens, a.OutputTokens}; got != want || a.Estimated != (claimed != want) {
			t.Errorf("%v became %v, want %v; estimated is %v", claimed, got, want, a.Estimated)
		}
	}
}

// The governor takes a lock and looks at the context at the same moment, so one attempt in two would be recorded by
// chance.
func TestAClientThatHangsUpKeepsNothingOutOfTheRecord(t *testing.T) {
	const attempts = 20
	h := twoInARow(t, newStandIn(t, nil), newStandIn(t, nil))
	gone, hangUp := context.WithCancel(t.Context())
	hangUp()
	leak := question("a/m", `"system":"ghp_`+"Zk3Qw9Lm2Xv7Bn4Rt8Yp1Hs6Jd0Fg5Ca3Ue9"+`",`)
	for i := range attempts {
		r := httptest.NewRequestWithContext(gone, http.MethodPost, h.url+pathChat, nil)
		request, err := dialect.Read(dialect.Chat, []byte(leak))
		noError(t, err)
		x := &exchange{
			w:         httptest.NewRecorder(),
			r:         r,
			operation: operation{api: dialect.Chat},
			token:     Tokens(h.home.Dir)[0],
			session:   "s",
			request:   request,
		}

		h.route(x)
		h.judge(x)([]dialect.ToolCall{{ID: fmt.Sprint(i), Name: "Bash", Arguments: []byte(`{"command":"rm -rf ~"}`)}})
	}

	const want = 2*attempts + 1 // the secret also waits for a person, once
	if s, err := h.home.Status(); err != nil || len(s.Unsent) != want {
		t.Errorf("the outbox has %d of %d denials (%v)", len(s.Unsent), want, err)
	}
}

func TestArgumentsOfAnAnswerAreLimited(t *testing.T) {
	h, _ := oneBackend(t, nil)
	x := &exchange{
		learn:   func() error { return nil },
		r:       httptest.NewRequestWithContext(t.Context(), http.MethodPost, pathChat, nil),
		token:   Tokens(h.home.Dir)[0],
		session: "s",
	}

	half := []byte(`{"text":"` + strings.Repeat("a", argumentsBytesMax/2-len(`{"text":""}`)) + `"}`)
	got := h.judge(x)([]dialect.ToolCall{
		{ID: "a", Name: "note", Arguments: half},
		{ID: "b", Name: "note", Arguments: half},
		{ID: "c", Name: "note", Arguments: []byte("1")},
	})
	if got[0]+got[1] != "" || !strings.Contains(got[2], "smaller calls") {
		t.Errorf("the denials are %q, want one for the byte above the limit", got)
	}
}
