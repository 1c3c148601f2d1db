package api_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// newRefundsRegion returns a region at the present time, in which refunds wait for the team finance.
func newRefundsRegion(t *testing.T) (*testregion.Region, *server) {
	t.Helper()
	r := testregion.NewAt(t, fsmtest.New(1, 1, func(d *federation.Document) {
		d.Constitution = fsmtest.Constitution("version: 1\nrules: [{name: r, ask: {tool: refund}, by: 'team:finance'}]")
	}), "a", time.Now().UnixMilli())

	cfg, _ := configWithTokens()
	cfg.OriginLine = r.Fed.Document.Name + "/a"
	s, _ := newServer(t, &fakeBackend{region: r}, cfg)
	return r, s
}

func TestApprovals_VisibilityBySender(t *testing.T) {
	r, s := newRefundsRegion(t)
	_, tokens := configWithTokens()
	bot := r.Enroll("bot", "shop")
	fay := r.Enroll("fay", "fay", "finance")
	sam := r.Enroll("sam", "sam", "sales")
	r.Enroll("boss", "shop", "sales") // can only reject
	workstation := r.Enroll("workstation", "fay")
	gone := r.Enroll("gone", "gone", "finance")
	r.Accept(r.Fed.Operator("a", r.Now).Sign("agent.revoke", map[string]any{"region": "a", "agent_id": "gone"}, "",
		func(d *pci.Draft) { d.Nonce[0]++ }))

	// The fake backend has this attachment for every entry.
	call, _ := r.CallWithApprovalRequest(bot, "refund", "why", "input", map[string]any{"amount": 900}, "amounts", map[string]any{"amount": 900_000_000})
	why := attachment.Digest{SHA256: (&attachment.Attachment{Text: "why"}).Sum(), Length: 3}.Fields()
	r.Accept(fay.Sign("approval.end", map[string]any{"region": "a", "agent_id": "bot", "call": call, "reason": why}, ""))

	const all = "call reason amounts text bound"
	const none = "refused"
	inboxOf := func(approver *fsmtest.Sender) string { return "/v1/approvals?approver=" + hexOf(approver.Key.Public()) }
	targets := []string{"/v1/approvals", inboxOf(fay), inboxOf(sam), inboxOf(gone), "/v1/agents/bot/requests/" + call}
	for name, c := range map[string]struct {
		from visitor
		want []string
	}{
		"nobody":                     {visitor{}, []string{none, none, none, none, none}},
		"the role agent":             {visitor{token: tokens[auth.Agent]}, []string{none, none, none, none, none}},
		"a reader":                   {visitor{token: tokens[auth.Reader]}, []string{all, all, "", "", all}},
		"her login":                  {visitor{peer: approverLogin("fay")}, []string{all, all, "", "", all}},
		"another's login":            {visitor{peer: approverLogin("sam")}, []string{"", "", "", "", none}},
		"the owner's login":          {visitor{peer: approverLogin("boss")}, []string{all, all, "", "", all}},
		"her token":                  {visitor{token: approverTokenOf + "fay"}, []string{none, all, none, none, none}},
		"a token without owner":      {visitor{token: tokens[auth.Approver]}, []string{none, none, none, none, none}},
		"her key alone":              {visitor{token: keyToken(fay.Key)}, []string{none, none, none, none, none}},
		"her key as a peer":          {visitor{peer: fay.Key}, []string{none, none, none, none, none}},
		"her key elsewhere":          {visitor{token: keyToken(fay.Key), peer: bot.Key}, []string{none, none, none, none, none}},
		"her key on her workstation": {visitor{token: keyToken(fay.Key), peer: workstation.Key}, []string{none, all, none, none, all}},
		"her workstation":            {visitor{peer: workstation.Key}, []string{none, "call", none, none, none}},
		"another approver":           {visitor{token: keyToken(sam.Key), peer: r.Enroll("desk", "sam").Key}, []string{none, none, "", none, none}},
		"a revoked approver":         {visitor{peer: gone.Key}, []string{none, none, none, none, none}},
		"the agent":                  {visitor{peer: bot.Key}, []string{none, none, none, none, "call reason"}},
		"another agent":              {visitor{peer: r.Enroll("other", "shop").Key}, []string{none, none, none, none, none}},
	} {
		for i, target := range targets {
			w := c.from.send(s, http.MethodGet, target, "")
			var got []string
			for field := range strings.FieldsSeq(all) {
				if strings.Contains(w.Body.String(), `"`+field+`":`) {
					got = append(got, field)
				}
			}
			if w.Code == http.StatusUnauthorized || w.Code == http.StatusForbidden {
				got = append(got, none)
			}
			if strings.Join(got, " ") != c.want[i] || w.Code > http.StatusForbidden {
				t.Errorf("%s asks for %s and gets %d %s, want %q", name, target, w.Code, w.Body, c.want[i])
			}
		}
	}
}

func TestApprovals_ApproverKeyAloneReadsNothing(t *testing.T) {
	r, s := newRefundsRegion(t)
	bot := r.Enroll("bot", "fay")
	fay := r.Enroll("fay", "fay", "finance")
	call, _ := r.CallWithApprovalRequest(bot, "refund", "why")

	for _, target := range []string{"/v1/spending", "/v1/agents/bot/requests/" + call} {
		for key, wantRefusal := range map[*pci.PrivateKey]bool{fay.Key: true, bot.Key: false} {
			code := visitor{token: keyToken(key)}.send(s, http.MethodGet, target, "").Code
			if refused := code == http.StatusUnauthorized || code == http.StatusForbidden; refused != wantRefusal {
				t.Errorf("%s with the approver's key (%t): got %d", target, wantRefusal, code)
			}
		}
	}
}

func TestApprovals_ClientPaginatesAndVerifiesAttachments(t *testing.T) {
	r, s := newRefundsRegion(t)
	bot := r.Enroll("bot", "shop")
	fay := r.Enroll("fay", "fay", "finance")
	call, _ := r.CallWithApprovalRequest(bot, "refund", "why")
	for i := range 24 {
		r.CallWithApprovalRequest(bot, "refund", fmt.Sprint(i))
	}

	_, tokens := configWithTokens()
	nodeThatShows := func(text string) *client.Client {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			honest := httptest.NewRecorder()
			r.Header.Del("Accept-Encoding")
			r.Header.Set("Authorization", "Bearer "+tokens[auth.Reader])
			s.Handler().ServeHTTP(honest, r)
			w.Header().Set("Content-Type", honest.Header().Get("Content-Type"))
			w.WriteHeader(honest.Code)
			fmt.Fprint(w, strings.ReplaceAll(honest.Body.String(), "why", text))
		}))
		c, err := client.New(client.Config{URLs: []string{node.URL}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close(); node.Close() })
		return c
	}

	honest := nodeThatShows("why")
	hers := client.InboxQuery{Approver: new(fay.Key.Public()), Key: fay.Key, State: outcome.RequestPending}
	if list, err := honest.Inbox(t.Context(), hers); err != nil || len(list) != 25 || list[0].Text != "why" {
		t.Errorf("the inbox has %d calls, %v; want 25, and the oldest with its text first", len(list), err)
	}
	if _, err := honest.Request(t.Context(), "bot", knownDigest, bot.Key); !errors.Is(err, wire.ErrNotFound) {
		t.Errorf("a call that never asked gives %v, want ErrNotFound", err)
	}

	liar := nodeThatShows("harmless")
	_, listErr := liar.Inbox(t.Context(), hers)
	_, oneErr := liar.Request(t.Context(), "bot", call, fay.Key)
	for _, err := range []error{listErr, oneErr} {
		if err == nil || !strings.Contains(err.Error(), "do not approve") {
			t.Errorf("a node that shows another text gives %v, want a warning", err)
		}
	}
}

func TestApprovals_FloodHidesNoOtherAgent(t *testing.T) {
	r, s := newRefundsRegion(t)
	for name, calls := range map[string]int{"flood": 40, "flood-too": 40, "a": 1, "b": 1, "c": 1} {
		agent := r.Enroll(name, "shop")
		for i := range calls {
			r.CallWithApprovalRequest(agent, "refund", fmt.Sprint(i))
		}
	}

	var pages atomic.Int64
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/approvals") {
			pages.Add(1)
		}
		s.Handler().ServeHTTP(w, r)
	}))
	defer node.Close()
	c, err := client.New(client.Config{URLs: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	_, tokens := configWithTokens()
	desk := operate.Approver{Region: c.WithToken(tokens[auth.Reader])}
	for _, want := range []struct {
		countMax, calls int
		more            bool
		pagesMax        int64 // with one for the approved calls
	}{{1, 1, true, 2}, {25, 5 + 5 + 3, true, 4}, {200, 83, false, 10}} {
		pages.Store(0)
		got, err := desk.Pending(t.Context(), "", want.countMax)
		if err != nil || len(got.Calls) != want.calls || got.More != want.more || pages.Load() > want.pagesMax {
			t.Errorf("got %d calls in %d pages, more: %v, %v; want %+v", len(got.Calls), pages.Load(), got.More, err, want)
		}
	}
}

func TestApprovals_WarnOfCallsBeforeKeyChange(t *testing.T) {
	pods := testregion.NewPods(t, time.Now().UnixMilli())
	before := pods.RunApproved(pods.Join("old"), "refund")
	pods.AdoptNewKeys("a")

	fresh := pods.Join("fresh")
	fresh.Follow(pods.Document())
	pods.CallWithApprovalRequest(fresh, "refund", "again")

	s, _ := newServer(t, &fakeBackend{region: pods.Region}, api.Config{CallIndex: newCallIndex(t, pods.Region), Open: true})
	var page wire.Requests
	check.Eventually(t, check.Patience, "the index has the request", func() bool {
		check.NoError(t, json.Unmarshal(doRequest(s, "GET", "/v1/approvals", "").Body.Bytes(), &page))
		return len(page.Requests) != 1 || page.Requests[0].Equal == nil || page.Requests[0].Equal.At != ""
	})

	if len(page.Requests) != 1 {
		t.Fatalf("got %d pending requests, want 1", len(page.Requests))
	}
	if got := page.Requests[0].Equal; got == nil || !got.Unknown || got.Entry != before {
		t.Errorf("the approver is told %+v, want a warning about entry %d", got, before)
	}
}
