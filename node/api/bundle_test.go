package api_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/ledger"
	"github.com/bizra/bizra/node/api"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// mailApproval is the id of the standing approval of [newApprovedMailRegion].
var mailApproval = fmt.Sprintf("%064d", 1)

// newApprovedMailRegion returns a region in which ada has approved all mails of bot.
func newApprovedMailRegion(t *testing.T) *testregion.Region {
	t.Helper()
	rules := func(d *federation.Document) {
		d.Constitution = fsmtest.Constitution("version: 1\nrules: [{name: mail, ask: {tool: mail}}]")
	}
	r := testregion.New(t, fsmtest.New(4, 1, rules, fsmtest.OpenRegistration, fsmtest.Unlimited, fsmtest.ShortHistory), "a")
	r.Enroll("bot", "shop")

	standing := map[string]any{"region": "a", "agent_id": "bot", "call": mailApproval, "rule": "mail"}
	r.Accept(r.Enroll("ada", "shop", "support").Sign(action.ApprovalGrant, standing, ""))
	return r
}

// describeProvenCall returns the approver and the result that a bundle proves.
func describeProvenCall(t *testing.T, r *testregion.Region, body []byte) string {
	t.Helper()
	report := certificate.VerifyBundle(body, r.Document())
	if !report.Valid() {
		t.Fatalf("got %s, want a valid bundle: %v", body, report.Err())
	}
	return fmt.Sprintf("%s %s; %s", report.Approval.Kind, report.Approval.Approver, report.Call.Result)
}

func TestBundle_IncludesApprovalAndResult(t *testing.T) {
	f := &fakeBackend{}
	serveInSynctest(t, f, api.Config{Open: true}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		r := newApprovedMailRegion(t)
		bot := r.Fed.Agent("bot", r.Now)
		mailed := r.Call(bot, "mail", "approval", mailApproval)
		certify(r)
		f.update(func() { f.region = r })

		path := fmt.Sprintf("/v1/proofs/%d/bundle", mailed.Index)
		expect := func(target, want string) {
			t.Helper()
			if _, body, _ := timedGet(t, l, target); describeProvenCall(t, r, body) != want {
				t.Errorf("%s proves %q, want %q", target, describeProvenCall(t, r, body), want)
			}
		}
		expect(path, "standing ada; not reported")
		expect("/v1/sessions/"+mailed.Session+"/bundle", "standing ada; not reported")

		f.update(func() { f.justStarted = true })
		expect(path, "standing ada; not included")

		// The certified state still has no result, but the node knows better.
		ending := fsmtest.Transition(mailed.Session, "terminated", "previous", "failed")
		f.update(func() {
			f.justStarted = false
			r.Accept(bot.Sign(action.SessionTransition, ending, mailed.Head))
		})
		expect(path, "standing ada; not included")
		expect(path+"?wait=attested&timeout=1s", "standing ada; not included")

		time.AfterFunc(3*time.Second, func() { f.updateAndNotify(func() { certify(r) }) })
		expect(path+"?wait=attested", "standing ada; failed")
	})
}

// If the quorum is lost just after a change, no certificate references the new document for the whole outage.
func TestBundle_SurvivesPolicyChangeButNotKeyChange(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Unlimited), "a")
	called := r.Call(r.Enroll("bot", "shop"), "lookup")
	certify(r)
	first := r.Document()

	s, _ := newServer(t, &fakeBackend{region: r}, api.Config{Open: true})
	paths := []string{fmt.Sprintf("/v1/proofs/%d/bundle", called.Index), "/v1/sessions/" + called.Session + "/bundle"}

	for range 2 {
		r.Adopt(func(d *federation.Document) { d.Constitution.Limits.MemoriesPerOwner++ })
		for _, path := range paths {
			body := doRequest(s, http.MethodGet, path, "").Body.Bytes()
			check.NoError(t, certificate.VerifyBundle(body, first).Err())
			check.NoError(t, certificate.VerifyBundle(body, r.Document()).Err())

			// A verifier needs the call's constitution to repeat the analysis.
			bundle := check.Must(certificate.ParseBundle(body))
			check.Equal(t, string(bundle.Constitution), string(first.CanonicalConstitution()))
		}
	}

	r.AdoptNewKeys("b")
	check.Equal(t, doRequest(s, http.MethodGet, paths[0], "").Code, http.StatusConflict)

	certify(r)
	body := doRequest(s, http.MethodGet, paths[0], "").Body.Bytes()
	check.NoError(t, certificate.VerifyBundle(body, r.Document()).Err())
}

func TestBundle_DoesNotGrowWithPolicyChanges(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1, fsmtest.DefaultRules, fsmtest.OpenRegistration, fsmtest.Unlimited), "a")
	path := fmt.Sprintf("/v1/proofs/%d/bundle", r.Call(r.Enroll("bot", "shop"), "lookup").Index)
	first := r.Document()
	s, _ := newServer(t, &fakeBackend{region: r}, api.Config{Open: true})

	fetchAfter := func(changes int) (body []byte, documents int) {
		for range changes {
			r.Adopt(func(d *federation.Document) { d.Constitution.Limits.MemoriesPerOwner++ })
		}
		certify(r)
		body = doRequest(s, http.MethodGet, path, "").Body.Bytes()
		return body, len(check.Must(certificate.ParseBundle(body)).Documents)
	}

	body, documents := fetchAfter(25)
	check.NoError(t, certificate.VerifyBundle(body, first).Err())
	check.Equal(t, documents, 1)
	if len(body) > 20<<10 {
		t.Errorf("after 25 changes of policy, the bundle has %d bytes, want at most 20 KiB", len(body))
	}

	// A verifier can follow new keys for as long as the bundle reaches back to the document before them.
	beforeKeys := r.Document()
	r.AdoptNewKeys("b")
	body, documents = fetchAfter(18)
	check.NoError(t, certificate.VerifyBundle(body, beforeKeys).Err())
	check.Equal(t, documents, 20)

	body, documents = fetchAfter(1)
	check.ErrorIs(t, certificate.VerifyBundle(body, beforeKeys).Err(), certificate.ErrInvalid)
	check.Equal(t, documents, 1)
}

func TestSessionBundle_NeverProvesEarlierStep(t *testing.T) {
	r := testregion.New(t, fsmtest.New(4, 1, fsmtest.OpenRegistration, fsmtest.Unlimited), "a")
	bot := r.Enroll("bot", "shop")
	certify(r)

	s, _ := newServer(t, &fakeBackend{region: r}, api.Config{Open: true})
	first := r.Call(bot, "lookup")
	path := "/v1/sessions/" + first.Session + "/bundle"

	// The certificate would prove that the session does not exist.
	check.Equal(t, doRequest(s, http.MethodGet, path, "").Code, http.StatusConflict)

	certify(r)
	check.Equal(t, doRequest(s, http.MethodGet, path, "").Code, http.StatusOK)

	// The certificate would prove the first step.
	ending := fsmtest.Transition(first.Session, "terminated", "previous", "done")
	last := r.Accept(bot.Sign(action.SessionTransition, ending, first.Head))
	check.Equal(t, doRequest(s, http.MethodGet, path, "").Code, http.StatusConflict)

	certify(r)
	report := certificate.VerifyBundle(doRequest(s, http.MethodGet, path, "").Body.Bytes(), r.Document())
	if err := report.Err(); err != nil {
		t.Fatal(err)
	}
	check.Equal(t, report.Entry.Index, last.Index)
}

func TestBundle_OmitsPrunedApproval(t *testing.T) {
	r := newApprovedMailRegion(t)
	r.CertifyNextDay(ledger.TileWidth)
	for range 6 {
		r.CertifyNextDay(1)
	}
	mailed := r.Call(r.Fed.Agent("bot", r.Now), "mail", "approval", mailApproval)
	if err := r.Machine.Prune(t.Context(), certify(r).Size); err != nil {
		t.Fatal(err)
	}

	s, _ := newServer(t, &fakeBackend{region: r}, api.Config{Open: true})
	got := doRequest(s, http.MethodGet, fmt.Sprintf("/v1/proofs/%d/bundle", mailed.Index), "")
	if proven := describeProvenCall(t, r, got.Body.Bytes()); proven != "not included ; not reported" {
		t.Errorf("the bundle proves %q, want no approval and no reported result", proven)
	}
}

func TestBundle_OmitsResultOfOtherAgent(t *testing.T) {
	r := newApprovedMailRegion(t)
	bot, helper := r.Fed.Agent("bot", r.Now), r.Enroll("helper", "shop")
	opened := r.Accept(bot.Sign(action.SessionOpen, map[string]any{"region": "a", "session": "s", "agents": []any{"helper"}}, ""))
	step := func(by *fsmtest.Sender, after fsm.Receipt, to string, more ...any) fsm.Receipt {
		return r.Accept(by.Sign(action.SessionTransition, fsmtest.Transition("s", to, more...), after.Head))
	}
	mailed := step(bot, opened, "computing", "tool", "mail", "approval", mailApproval)
	step(helper, mailed, "terminated", "previous", "done")
	certify(r)

	s, _ := newServer(t, &fakeBackend{region: r}, api.Config{})
	got := visitor{peer: bot.Key}.send(s, http.MethodGet, fmt.Sprintf("/v1/proofs/%d/bundle", mailed.Index), "")
	if proven := describeProvenCall(t, r, got.Body.Bytes()); proven != "standing ada; not included" {
		t.Errorf("the bundle proves %q, want the approval, but not the step of the other agent", proven)
	}
}

// A bundle contains the whole entry, and /v1/events?from=0 lists the digest of every entry.
func TestBundle_RequiresReaderOrSigner(t *testing.T) {
	withTokens, secrets := configWithTokens()
	for name, c := range map[string]struct {
		cfg     api.Config
		headers []string
	}{
		"nobody, at a node with open registration": {configWithOriginLine(), nil},
		"the role agent": {
			withTokens, []string{"Authorization", "Bearer " + secrets[auth.Agent]},
		},
	} {
		s, _ := newServer(t, &fakeBackend{certifiedSize: 40}, c.cfg)
		if w := doRequest(s, "GET", "/tile/entries/000.p/8", "", c.headers...); w.Code == http.StatusOK {
			t.Fatalf("%s: the test does not test", name)
		}
		for _, path := range []string{"/v1/proofs/" + knownDigest + "/bundle", "/v1/sessions/known/bundle"} {
			if w := doRequest(s, "GET", path, "", c.headers...); strings.Contains(w.Body.String(), `"payload":`) {
				t.Errorf("%s reads what an agent sent: GET %.24s…: %d", name, path, w.Code)
			}
		}
	}
}

// describeBundle verifies the bundle in a response and says what it proves. Without a bundle, it returns the status.
func describeBundle(t *testing.T, res *http.Response, body []byte) string {
	t.Helper()
	if res.StatusCode != http.StatusOK {
		return fmt.Sprint(res.StatusCode)
	}

	v := certificate.VerifyBundle(body, fed.Document)
	if err := v.Err(); err != nil {
		t.Fatalf("the bundle is not valid: %v", err)
	}

	proves := fmt.Sprintf("entry %d of %d", v.Entry.Index, v.Checkpoint.Size)
	if v.Session != nil {
		proves += ", session " + v.Session.ID
	}
	return proves
}

// TestBundle_SessionState: a request that waits gets the session as it was at the request, or later.
func TestBundle_SessionState(t *testing.T) {
	f := &fakeBackend{certifiedSize: 30}
	serveInSynctest(t, f, api.Config{Open: true}, func(t *testing.T, l *pipeListener, _ *api.Server) {
		for target, want := range map[string]string{
			"/v1/sessions/s/bundle":                           "entry 2 of 30, session s",
			"/v1/sessions/t/bundle":                           "404",
			"/v1/sessions/t/bundle?wait=attested&timeout=1s":  "404",
			"/v1/sessions/s/bundle?wait=attested&timeout=3s":  "409",
			"/v1/sessions/s/bundle?wait=committed":            "entry 2 of 30, session s",
			"/v1/sessions/s/bundle?wait=attested&timeout=31s": "400",
		} {
			res, body, _ := timedGet(t, l, target)
			if got := describeBundle(t, res, body); got != want {
				t.Errorf("%s: %s, want %s", target, got, want)
			}
		}

		time.AfterFunc(2*time.Second, func() { f.updateAndNotify(func() { f.size, f.certifiedSize = 44, 41 }) }) // not all that was there
		time.AfterFunc(6*time.Second, func() { f.updateAndNotify(func() { f.certifiedSize = 43 }) })
		res, body, took := timedGet(t, l, "/v1/sessions/s/bundle?wait=attested")
		if describeBundle(t, res, body) != "entry 2 of 43, session s" || took < 6*time.Second || took > 7*time.Second {
			t.Errorf("%d %s after %v", res.StatusCode, body, took)
		}

		for target, want := range map[string]string{
			"/v1/proofs/" + knownUUID + "/bundle": "entry 7 of 43",
			"/v1/sessions/t42/bundle":             "entry 42 of 43, session t42",
			"/v1/sessions/t43/bundle":             "409", // it was opened after the certificate
		} {
			if res, body, _ := timedGet(t, l, target); describeBundle(t, res, body) != want {
				t.Errorf("%s: %s, want %s", target, describeBundle(t, res, body), want)
			}
		}

		f.update(func() { f.justStarted = true })
		if res, body, _ := timedGet(t, l, "/v1/sessions/s/bundle"); res.StatusCode != 503 || !strings.Contains(string(body), "try another voter") {
			t.Errorf("after a start: %d %s, want 503 with advice", res.StatusCode, body)
		}

		f.updateAndNotify(func() { f.certifiedSize = 0 })
		if res, body, _ := timedGet(t, l, "/v1/sessions/s/bundle"); res.StatusCode != 409 || !strings.Contains(string(body), "wait=attested") {
			t.Errorf("uncertified bundle: got %d %s, want 409 and the advice to wait", res.StatusCode, body)
		}
	})
}
