package node

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/bizra/bizra/consensus/certificate"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/checkpoint"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/internal/periodic"
)

const (
	// WitnessesMax is the largest number of witnesses.
	WitnessesMax       = 16
	witnessEvery       = time.Second
	witnessPauseMax    = time.Minute // between attempts after failures
	witnessTimeout     = 10 * time.Second
	witnessAnswerBytes = 4 << 10
)

// Witness cosigns checkpoints without executing entries (c2sp.org/tlog-witness). It belongs to no region.
type Witness struct {
	Key string // verifier key of c2sp.org/signed-note, signature type 0x04
	URL string // /add-checkpoint is appended
}

// witnesses asks witnesses to cosign each new certificate. Each has a goroutine that owns its field known.
type witnesses struct {
	all   []*witness
	state fsm.ViewOpener
	http  *http.Client
	log   *slog.Logger

	mu sync.Mutex
}

type witness struct {
	verifier *torchwood.CosignatureVerifier
	url      string
	known    int64  // size of the checkpoint that it cosigned last, as far as this node knows
	body     string // under mu: the checkpoint that line cosigns
	line     []byte // under mu: the signature line
}

func newWitnesses(list []Witness, state fsm.ViewOpener, log *slog.Logger) (*witnesses, error) {
	if len(list) > WitnessesMax {
		return nil, fmt.Errorf("%d witnesses: at most %d", len(list), WitnessesMax)
	}
	w := &witnesses{state: state, log: log, http: &http.Client{Timeout: witnessTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}}
	for _, x := range list {
		v, err := torchwood.NewCosignatureVerifier(x.Key)
		if err != nil {
			return nil, fmt.Errorf("witness %.100q: %w: its key must look like witness.example/w+0123abcd+BASE64, of type 0x04", x.Key, err)
		}
		u, err := url.Parse(x.URL)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.RawQuery != "" || u.Fragment != "" {
			return nil, fmt.Errorf("witness %s: URL %.200q must be like https://witness.example/prefix", v.Name(), x.URL)
		}
		w.all = append(w.all, &witness{verifier: v, url: strings.TrimRight(x.URL, "/") + "/add-checkpoint"})
	}
	return w, nil
}

// lines returns the witnesses' signatures of a checkpoint, in the order of the configuration.
func (w *witnesses) lines(body []byte) (lines [][]byte) {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, x := range w.all {
		if x.body == string(body) {
			lines = append(lines, x.line)
		}
	}
	return lines
}

func (w *witnesses) run(ctx context.Context, x *witness) {
	pause, last := witnessEvery, ""
	for ctx.Err() == nil {
		err := w.ask(ctx, x)
		if ctx.Err() != nil {
			return
		}
		pause = min(2*pause, witnessPauseMax)
		if err == nil {
			pause, last = witnessEvery, ""
		} else if err.Error() != last {
			last = err.Error()
			w.log.Warn("an outside witness does not cosign", "witness", x.verifier.Name(), "cause", err)
		}
		_ = periodic.Sleep(ctx, pause)
	}
}

// witnessRequest is the newest certificate in the form that a witness needs.
type witnessRequest struct {
	doc   *federation.Document
	cert  []byte
	c     *checkpoint.Checkpoint
	note  []byte         // the certificate with only the origin's signature
	proof tlog.TreeProof // from the size that the witness knows
}

// ask sends a witness the newest certified checkpoint unless it has cosigned that.
func (w *witnesses) ask(ctx context.Context, x *witness) error {
	// The known size may be outdated. The witness then returns the right one.
	for range 2 {
		// The view is closed before the request, because a witness may answer slowly.
		n, err := fsm.Query(w.state, func(v *fsm.View) (*witnessRequest, error) { return w.newest(v, x) })
		if errors.Is(err, fsm.ErrNoState) {
			return nil
		}
		if err != nil || n == nil {
			return err
		}
		again, err := w.show(ctx, x, n)
		if err != nil || !again {
			return err
		}
	}
	return nil
}

// newest returns the next request for a witness, or nil if there is nothing new.
func (w *witnesses) newest(v *fsm.View, x *witness) (n *witnessRequest, err error) {
	seal, cert, err := v.NewestCertificate()
	if err != nil || seal == nil {
		return nil, err
	}
	doc, err := v.Document()
	if err != nil {
		return nil, err
	}
	n = &witnessRequest{doc: doc, cert: cert, c: seal.Checkpoint()}
	w.mu.Lock()
	done := x.body == string(n.c.Body())
	w.mu.Unlock()
	region, listed := doc.Region(n.c.Region())
	if done || !listed || x.known > n.c.Size { // another node of the region has sent it a newer one
		return nil, nil
	}
	if n.proof, err = v.Ledger().ConsistencyProof(x.known, n.c.Size); err != nil {
		return nil, err
	}
	err = n.sign(region)
	return n, err
}

// sign removes all signatures but the origin's. A witness needs only that one and rejects long requests.
func (n *witnessRequest) sign(region *federation.Region) error {
	log, err := checkpoint.Verifier(n.c.Origin, region.LogKeyAt(n.c.Document))
	if err != nil {
		return err
	}
	opened, err := note.Open(n.cert, note.VerifierList(log))
	if err != nil {
		return fmt.Errorf("open the newest certificate: %w", err)
	}
	opened.UnverifiedSigs = nil
	n.note, err = note.Sign(opened)
	return err
}

// show sends the checkpoint with a proof. It reports whether to try again with the size that the witness returned.
func (w *witnesses) show(ctx context.Context, x *witness, n *witnessRequest) (again bool, err error) {
	status, answer, err := w.post(ctx, x, n)
	if err != nil {
		return false, err
	}
	switch status {
	case http.StatusOK:
		line, _, _ := bytes.Cut(answer, []byte("\n"))
		line = append(line, '\n')
		if err := certificate.CheckWitness(n.cert, line, x.verifier, n.doc); err != nil {
			return false, err
		}
		w.mu.Lock()
		x.body, x.line = string(n.c.Body()), line
		w.mu.Unlock()
		x.known = n.c.Size
		return false, nil
	case http.StatusConflict:
		size, err := strconv.ParseInt(strings.TrimSpace(string(answer)), 10, 64)
		if err != nil || size < 0 {
			return false, fmt.Errorf("it answered 409 without its size: %.80q", answer)
		}
		x.known = size
		return true, nil
	case http.StatusNotFound:
		return false, fmt.Errorf("it does not know the log %s: ask its operator to add the log with its key (404)", n.c.Origin)
	case http.StatusForbidden:
		return false, fmt.Errorf("it does not accept the log key of %s (403)", n.c.Origin)
	case http.StatusUnprocessableEntity:
		return false, fmt.Errorf("it says that %d entries do not extend the %d that it cosigned before (422)", n.c.Size, x.known)
	}
	return false, fmt.Errorf("it answered %d: %.80q", status, answer)
}

func (w *witnesses) post(ctx context.Context, x *witness, n *witnessRequest) (status int, answer []byte, err error) {
	body := fmt.Appendf(nil, "old %d\n", x.known)
	for _, h := range n.proof {
		body = append(base64.StdEncoding.AppendEncode(body, h[:]), '\n')
	}
	body = append(append(body, '\n'), n.note...)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, x.url, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	res, err := w.http.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer res.Body.Close()
	answer, err = io.ReadAll(io.LimitReader(res.Body, witnessAnswerBytes))
	return res.StatusCode, answer, err
}
