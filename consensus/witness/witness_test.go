package witness

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testregion"
)

// fakeWitness is a witness as in c2sp.org/tlog-witness. It stores the latest tree of one log and cosigns only
// extensions of it.
type fakeWitness struct {
	log    note.Verifier
	signer *torchwood.CosignatureSigner

	mu       sync.Mutex
	tree     tlog.Tree
	requests int
	override func(w http.ResponseWriter) bool // responds instead, if it returns true
}

func newFakeWitness(t *testing.T, fed *fsmtest.Federation) *fakeWitness {
	t.Helper()
	seed := fsmtest.Key("witness").Seed()
	signer, err1 := torchwood.NewCosignatureSigner("witness.example/w", ed25519.NewKeyFromSeed(seed[:]))
	log, err2 := checkpoint.Verifier("test/a", fed.LogKeys["a"].Public())
	if err1 != nil || err2 != nil {
		t.Fatal(err1, err2)
	}
	return &fakeWitness{log: log, signer: signer}
}

func (s *fakeWitness) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.requests++
	if s.override != nil && s.override(w) {
		return
	}

	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 10<<10))
	if err != nil || r.URL.Path != "/prefix/add-checkpoint" || r.Method != http.MethodPost {
		http.Error(w, "what is this", http.StatusBadRequest)
		return
	}

	head, signed, _ := bytes.Cut(body, []byte("\n\n"))
	lines := strings.Split(string(head), "\n")
	old, err := strconv.ParseInt(strings.TrimPrefix(lines[0], "old "), 10, 64)
	n, err2 := note.Open(signed, note.VerifierList(s.log))
	if err != nil || err2 != nil {
		http.Error(w, "not signed", http.StatusForbidden)
		return
	}

	c, err := torchwood.ParseCheckpoint(n.Text)
	if err != nil || old != s.tree.N {
		w.WriteHeader(http.StatusConflict)
		fmt.Fprintf(w, "%d\n", s.tree.N)
		return
	}

	var proof tlog.TreeProof
	for _, l := range lines[1:] {
		h, err := tlog.ParseHash(l)
		if err != nil {
			http.Error(w, "no hash", http.StatusBadRequest)
			return
		}
		proof = append(proof, h)
	}

	if old > 0 && tlog.CheckTree(proof, c.N, c.Hash, old, s.tree.Hash) != nil {
		http.Error(w, "no extension", http.StatusUnprocessableEntity)
		return
	}

	s.tree = c.Tree
	cosigned, err := note.Sign(&note.Note{Text: n.Text}, s.signer)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_, _ = w.Write(cosigned[len(n.Text)+1:])
}

// newWitnessedRegion returns a region with a witness.
func newWitnessedRegion(t *testing.T) (*testregion.Region, *fakeWitness, *Client) {
	t.Helper()
	r := testregion.New(t, fsmtest.New(4, 1), "a")
	s := newFakeWitness(t, r.Fed)
	srv := httptest.NewServer(s)
	t.Cleanup(srv.Close)
	w, err := NewClient([]Config{{Key: s.signer.Verifier().String(), URL: srv.URL + "/prefix/"}}, r.Machine, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	return r, s, w
}

// certifyNextSeal makes the region certify one more checkpoint.
func certifyNextSeal(t *testing.T, r *testregion.Region) *entry.UnsignedCheckpoint {
	t.Helper()
	unsigned := r.Seal()
	if res := r.Apply(fsm.EncodeCertify(unsigned.Number, r.Certify(unsigned))); !res.Attested.Accepted() {
		t.Fatalf("certify: %+v", res.Attested)
	}
	return unsigned
}

// TestClient_SendsEachCertificateOnce: the witness gets each new certificate once, with a proof, and its signature is
// served with the certificate.
func TestClient_SendsEachCertificateOnce(t *testing.T) {
	r, s, w := newWitnessedRegion(t)
	x := w.witnesses[0]
	if err := w.requestCosignature(t.Context(), x); err != nil || s.requests != 0 {
		t.Fatalf("without a certificate: %d requests: %v", s.requests, err)
	}

	for i := range 3 {
		r.Session(fmt.Sprint("alice", i), fmt.Sprint("s", i))
		unsigned := certifyNextSeal(t, r)
		for range 2 {
			if err := w.requestCosignature(t.Context(), x); err != nil || s.requests != i+1 || s.tree.N != unsigned.Size {
				t.Fatalf("certificate %d: %d requests, the witness is at %d of %d: %v",
					i, s.requests, s.tree.N, unsigned.Size, err)
			}
		}

		served := certificate.WithWitnesses(r.Certify(unsigned), w.Lines(unsigned.Body())...)
		if _, _, err := torchwood.VerifyCheckpoint(served, torchwood.ThresholdPolicy(2, torchwood.OriginPolicy("test/a"), torchwood.SingleVerifierPolicy(s.signer.Verifier()))); err != nil {
			t.Errorf("certificate %d: the witness's line is not there: %v\n%s", i, err, served)
		}
		if c, err := certificate.NewClient(r.Document()).Verify(served); err != nil || c.Checkpoint().Size != unsigned.Size {
			t.Errorf("certificate %d: without witnesses: %v", i, err)
		}
	}
}

// TestClient_RetriesWithSizeOfWitness: if the witness has another size than this node expects, the node asks again with
// that size.
func TestClient_RetriesWithSizeOfWitness(t *testing.T) {
	r, s, w := newWitnessedRegion(t)
	r.Session("alice", "s1")
	certifyNextSeal(t, r)
	if err := w.requestCosignature(t.Context(), w.witnesses[0]); err != nil {
		t.Fatal(err)
	}

	r.Session("bob", "s2")
	unsigned := certifyNextSeal(t, r)
	w.witnesses[0].knownSize, w.witnesses[0].cosignedBody = 0, "" // a restarted node does not know the size
	if err := w.requestCosignature(t.Context(), w.witnesses[0]); err != nil || s.requests != 3 || s.tree.N != unsigned.Size {
		t.Errorf("%d requests, the witness is at %d of %d: %v", s.requests, s.tree.N, unsigned.Size, err)
	}

	w.witnesses[0].knownSize, w.witnesses[0].cosignedBody = 0, ""
	s.tree.N = unsigned.Size + 100
	if err := w.requestCosignature(t.Context(), w.witnesses[0]); err != nil || len(w.Lines(unsigned.Body())) != 0 {
		t.Errorf("a witness that is ahead of us: %v", err)
	}
}

// TestClient_RejectsBadResponses: invalid signatures of a witness are never served.
func TestClient_RejectsBadResponses(t *testing.T) {
	r, s, w := newWitnessedRegion(t)
	r.Session("alice", "s1")
	unsigned := certifyNextSeal(t, r)
	respondWith := func(status int, text string) func(http.ResponseWriter) bool {
		return func(w http.ResponseWriter) bool {
			w.WriteHeader(status)
			_, _ = io.WriteString(w, text)
			return true
		}
	}

	other, err := certificate.Cosign(unsigned.Body(), "b", r.Fed.Cosign["b"], testregion.CosignSeconds)
	if err != nil {
		t.Fatal(err)
	}

	body := string(unsigned.Body())
	cosigned := check.Must(note.Sign(&note.Note{Text: body}, s.signer))
	forged := fsmtest.ForgeNote(cosigned[len(body)+1:])

	for name, tt := range map[string]struct {
		answer func(http.ResponseWriter) bool
		want   string
	}{
		"unknown log":  {respondWith(404, "unknown"), "does not recognize the log"},
		"unknown key":  {respondWith(403, ""), "rejected the log key"},
		"no extension": {respondWith(422, ""), "do not extend"},
		"broken":       {respondWith(500, "oops"), `returned status 500: "oops"`},
		"a redirect": {
			func(w http.ResponseWriter) bool { w.Header().Set("Location", "/x"); w.WriteHeader(302); return true },
			"returned status 302",
		},
		"a size of nothing":   {respondWith(409, "soon"), "without its tree size"},
		"a negative size":     {respondWith(409, "-1"), "without its tree size"},
		"nothing":             {respondWith(200, ""), "invalid external witness signature"},
		"garbage":             {respondWith(200, strings.Repeat("x", 1<<20)), "invalid external witness signature"},
		"a bad signature":     {respondWith(200, string(forged)), "invalid external witness signature"},
		"another's signature": {respondWith(200, string(other)), "invalid external witness signature"},
	} {
		s.override = tt.answer
		w.witnesses[0].knownSize = 0
		if err := w.requestCosignature(t.Context(), w.witnesses[0]); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: error %v, want %q", name, err, tt.want)
		}
		if len(w.Lines(unsigned.Body())) != 0 {
			t.Errorf("%s: a line is served", name)
		}
	}

	s.override, w.witnesses[0].knownSize = nil, 0
	if err := w.requestCosignature(t.Context(), w.witnesses[0]); err != nil || len(w.Lines(unsigned.Body())) != 1 {
		t.Errorf("afterward: %v", err)
	}
}

func TestClient_SendsNoCheckpointWithBadOriginSignature(t *testing.T) {
	for name, sign := range map[string]func([]byte) []byte{"valid": bytes.Clone, "forged": fsmtest.ForgeNote} {
		r, s, w := newWitnessedRegion(t)
		unsigned := r.Seal()
		r.Apply(fsm.EncodeCertify(unsigned.Number, sign(checkpoint.OriginNote(r.Certify(unsigned)))))

		err := w.requestCosignature(t.Context(), w.witnesses[0])
		if want := name == "valid"; (err == nil) != want || (s.requests > 0) != want {
			t.Errorf("a %s signature: %d requests, and %v; want it sent: %t", name, s.requests, err, want)
		}
	}
}

// RoundTrip responds without a connection, so that virtual time can pass.
func (s *fakeWitness) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	return w.Result(), nil
}

// TestClient_BacksOffUntilWitnessReturns: a witness that is down is asked once a minute and causes one warning. When it
// is back, it cosigns.
func TestClient_BacksOffUntilWitnessReturns(t *testing.T) {
	r, s, w := newWitnessedRegion(t)
	r.Session("alice", "s1")
	unsigned := certifyNextSeal(t, r)
	var log strings.Builder
	w.http.Transport, w.log = s, slog.New(slog.NewTextHandler(&log, nil))
	synctest.Test(t, func(t *testing.T) {
		back := time.Now().Add(time.Hour)
		s.override = func(w http.ResponseWriter) bool {
			down := time.Now().Before(back)
			if down {
				w.WriteHeader(http.StatusBadGateway)
			}
			return down
		}

		ctx, cancel := context.WithDeadline(t.Context(), back.Add(backoffMax+time.Millisecond))
		defer cancel()
		w.Run(ctx)
	})

	if lines := w.Lines(unsigned.Body()); len(lines) != 1 || s.requests < 60 || s.requests > 70 || strings.Count(log.String(), "is not cosigning") != 1 {
		t.Errorf("%d signatures after %d requests, want 1 after 60 to 70, and one warning:\n%s",
			len(lines), s.requests, &log)
	}
}

func TestNewClient_ValidatesConfig(t *testing.T) {
	key := newFakeWitness(t, fsmtest.New(4, 1)).signer.Verifier().String()
	for name, tt := range map[string]struct {
		list []Config
		ok   bool
	}{
		"none":           {nil, true},
		"one":            {[]Config{{key, "https://witness.example"}}, true},
		"no key":         {[]Config{{"", "https://witness.example"}}, false},
		"a log's key":    {[]Config{{strings.Replace(key, "+", "+0", 1), "https://witness.example"}}, false},
		"no URL":         {[]Config{{key, ""}}, false},
		"another scheme": {[]Config{{key, "file:///etc/passwd"}}, false},
		"a query":        {[]Config{{key, "https://witness.example/?a=b"}}, false},
		"as many":        {repeatConfig(key, Max), true},
		"too many":       {repeatConfig(key, Max+1), false},
	} {
		if _, err := NewClient(tt.list, nil, nil); (err == nil) != tt.ok {
			t.Errorf("%s: error %v", name, err)
		}
	}
}

func repeatConfig(key string, count int) (list []Config) {
	for range count {
		list = append(list, Config{key, "https://witness.example"})
	}
	return list
}

// TestClient_StartsOverForNewGeneration: the witness has cosigned more entries of the lost generation than the ledger
// has now.
func TestClient_StartsOverForNewGeneration(t *testing.T) {
	r, _, w := newWitnessedRegion(t)
	x := w.witnesses[0]
	x.originLine, x.knownSize = "test/a/2", 1000
	unsigned := certifyNextSeal(t, r)
	if err := w.requestCosignature(t.Context(), x); err != nil || len(w.Lines(unsigned.Body())) != 1 {
		t.Errorf("the witness has not cosigned the new generation: %v", err)
	}
}

// TestClient_RecoversFromPrunedWitnessSize: this node cannot help the witness, but notices when a node with an archive
// has done so.
func TestClient_RecoversFromPrunedWitnessSize(t *testing.T) {
	_, s, w := newWitnessedRegion(t)
	r := testregion.NewShortHistory(t, "a")
	w.state = r.Machine
	r.CertifyNextDay(2)
	if err := w.requestCosignature(t.Context(), w.witnesses[0]); err != nil {
		t.Fatal(err)
	}

	unsigned := r.PruneAllHashes()
	if err := w.requestCosignature(t.Context(), w.witnesses[0]); !errors.Is(err, merkle.ErrPruned) {
		t.Fatalf("asking a witness at a pruned size: %v, want ErrPruned", err)
	}

	s.mu.Lock()
	s.tree = tlog.Tree{N: unsigned.Size, Hash: unsigned.Root}
	s.mu.Unlock()
	next := r.CertifyNextDay(1)
	if err := w.requestCosignature(t.Context(), w.witnesses[0]); err != nil || len(w.Lines(next.Body())) != 1 {
		t.Errorf("the witness has caught up, but does not cosign: %v", err)
	}
}
