// Package witness collects cosignatures from external witnesses for a region's certificates (c2sp.org/tlog-witness).
//
// A witness is independent of any region and does not replay entries. It only checks that each checkpoint extends the
// previous one. A [Client] sends each new certificate to every witness, verifies the returned signature, and keeps the
// latest one in memory. A witness that fails delays neither the region nor the other witnesses.
package witness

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

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
)

const (
	// Max is the largest number of witnesses.
	Max            = 16
	askInterval    = time.Second
	pauseMax       = time.Minute // between attempts after failures
	requestTimeout = 10 * time.Second
	answerBytesMax = 4 << 10
)

// Config describes one witness.
type Config struct {
	Key string // verifier key of c2sp.org/signed-note, signature type 0x04
	URL string // /add-checkpoint is appended
}

// Client collects the signatures of all witnesses.
type Client struct {
	all   []*witness
	state fsm.ViewOpener
	http  *http.Client
	log   *slog.Logger

	mu sync.Mutex
}

type witness struct {
	verifier *torchwood.CosignatureVerifier
	url      string
	origin   string // owned by its goroutine: the log to which known belongs
	known    int64  // owned by its goroutine: size of the checkpoint that it cosigned last, as far as this node knows
	body     string // under mu: the checkpoint that line cosigns
	line     []byte // under mu: the signature line
}

// NewClient returns a client for the certificates in state. It sends nothing before [Client.Run].
func NewClient(list []Config, state fsm.ViewOpener, log *slog.Logger) (*Client, error) {
	if len(list) > Max {
		return nil, fmt.Errorf("too many witnesses: %d (limit %d)", len(list), Max)
	}

	w := &Client{state: state, log: log, http: &http.Client{
		Timeout:       requestTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	for _, x := range list {
		v, err := torchwood.NewCosignatureVerifier(x.Key)
		if err != nil {
			return nil, fmt.Errorf("witness %.100q: %w: its key must look like witness.example/w+0123abcd+BASE64, "+
				"of type 0x04", x.Key, err)
		}
		u, err := url.Parse(x.URL)
		if err != nil || !isHTTPPrefix(u) {
			return nil, fmt.Errorf("witness %s: invalid URL %.200q: must look like https://witness.example/prefix",
				v.Name(), x.URL)
		}
		w.all = append(w.all, &witness{verifier: v, url: strings.TrimRight(x.URL, "/") + "/add-checkpoint"})
	}

	return w, nil
}

// isHTTPPrefix reports whether u is an HTTP URL to which a path can be appended.
func isHTTPPrefix(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Host != "" && u.RawQuery == "" && u.Fragment == ""
}

// Lines returns the witnesses' signatures of a checkpoint, in the order of the configuration.
func (w *Client) Lines(body []byte) (lines [][]byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, x := range w.all {
		if x.body == string(body) {
			lines = append(lines, x.line)
		}
	}
	return lines
}

// Run asks the witnesses, each on its own goroutine, until ctx ends.
func (w *Client) Run(ctx context.Context) {
	var asking sync.WaitGroup
	for _, x := range w.all {
		asking.Go(func() { w.keepAsking(ctx, x) })
	}
	asking.Wait()
}

func (w *Client) keepAsking(ctx context.Context, x *witness) {
	failures := 0
	last := ""
	for ctx.Err() == nil {
		err := w.ask(ctx, x)
		if ctx.Err() != nil {
			return
		}

		failures++
		if err == nil {
			failures = 0
			last = ""
		} else if err.Error() != last {
			last = err.Error()
			w.log.Warn("external witness is not cosigning", "witness", x.verifier.Name(), "cause", err)
		}

		_ = periodic.Sleep(ctx, periodic.Backoff(askInterval, pauseMax, failures+1))
	}
}

// request is the latest certificate in the form that a witness needs.
type request struct {
	doc   *federation.Document
	cert  []byte
	c     *checkpoint.Checkpoint
	note  []byte         // the certificate with only the origin's signature
	proof tlog.TreeProof // from the size that the witness knows
}

// ask sends a witness the latest certified checkpoint unless it has cosigned that.
func (w *Client) ask(ctx context.Context, x *witness) error {
	// If x.known is outdated, the witness returns the right size for a second attempt.
	for range 2 {
		// The view is closed before the request, because a witness may respond slowly.
		req, err := fsm.Query(w.state, func(v *fsm.View) (*request, error) { return w.newest(v, x) })
		if errors.Is(err, fsm.ErrNoState) {
			return nil
		}
		if err != nil || req == nil {
			return err
		}

		again, err := w.send(ctx, x, req)
		if err != nil || !again {
			return err
		}
	}
	return nil
}

// newest returns the next request for a witness, or nil if there is nothing new.
func (w *Client) newest(view *fsm.View, to *witness) (req *request, err error) {
	seal, cert, err := view.LatestCertificate()
	if err != nil || seal == nil {
		return nil, err
	}

	doc, err := view.Document()
	if err != nil {
		return nil, err
	}

	req = &request{doc: doc, cert: cert, c: seal.Checkpoint()}
	if to.origin != req.c.Origin { // for a witness, each generation is another log
		to.origin = req.c.Origin
		to.known = 0
	}

	w.mu.Lock()
	done := to.body == string(req.c.Body())
	w.mu.Unlock()

	region, listed := doc.Region(req.c.Region())
	// The witness knows a larger size if another node of the region has sent it a newer checkpoint.
	if done || !listed || to.known > req.c.Size {
		return nil, nil
	}

	req.proof, err = view.Ledger().ConsistencyProof(to.known, req.c.Size)
	if errors.Is(err, merkle.ErrPruned) {
		err = fmt.Errorf("witness last cosigned %d entries, and only a node with --archive can prove that the ledger "+
			"extends them: %w", to.known, err)
		to.known = 0 // ask again, because another node may bring it up to date
	}
	if err != nil {
		return nil, err
	}

	err = req.keepOriginSignature(region)
	return req, err
}

// keepOriginSignature removes all other signatures. A witness does not need them, and rejects long requests.
func (req *request) keepOriginSignature(region *federation.Region) error {
	log, err := checkpoint.Verifier(req.c.Origin, region.LogKeyAt(req.c.Document))
	if err != nil {
		return err
	}

	opened, err := note.Open(req.cert, note.VerifierList(log))
	if err != nil {
		return fmt.Errorf("open the latest certificate: %w", err)
	}

	opened.UnverifiedSigs = nil
	req.note, err = note.Sign(opened)
	return err
}

// send sends the checkpoint with a proof. It reports whether to try again with the size that the witness returned.
func (w *Client) send(ctx context.Context, to *witness, req *request) (again bool, err error) {
	status, answer, err := w.post(ctx, to, req)
	if err != nil {
		return false, err
	}

	switch status {
	case http.StatusOK:
		line, _, _ := bytes.Cut(answer, []byte("\n"))
		line = append(line, '\n')
		if err := certificate.CheckWitness(req.cert, line, to.verifier, req.doc); err != nil {
			return false, err
		}
		w.mu.Lock()
		to.body = string(req.c.Body())
		to.line = line
		w.mu.Unlock()

		to.known = req.c.Size
		return false, nil
	case http.StatusConflict:
		size, err := strconv.ParseInt(strings.TrimSpace(string(answer)), 10, 64)
		if err != nil || size < 0 {
			return false, fmt.Errorf("witness returned 409 without its tree size: %.80q", answer)
		}
		to.known = size
		return true, nil
	case http.StatusNotFound:
		return false, fmt.Errorf("it does not recognize the log %s: ask its operator to add the log and its key (404)",
			req.c.Origin)
	case http.StatusForbidden:
		return false, fmt.Errorf("it rejected the log key for %s (403)", req.c.Origin)
	case http.StatusUnprocessableEntity:
		return false, fmt.Errorf("it reports that %d entries do not extend the %d that it previously cosigned (422)",
			req.c.Size, to.known)
	}

	return false, fmt.Errorf("it returned status %d: %.80q", status, answer)
}

func (w *Client) post(ctx context.Context, x *witness, req *request) (status int, answer []byte, err error) {
	body := fmt.Appendf(nil, "old %d\n", x.known)
	for _, h := range req.proof {
		body = base64.StdEncoding.AppendEncode(body, h[:])
		body = append(body, '\n')
	}
	body = append(body, '\n')
	body = append(body, req.note...)

	post, err := http.NewRequestWithContext(ctx, http.MethodPost, x.url, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}

	res, err := w.http.Do(post)
	if err != nil {
		return 0, nil, err
	}
	defer res.Body.Close()

	answer, err = io.ReadAll(io.LimitReader(res.Body, answerBytesMax))
	return res.StatusCode, answer, err
}
