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
	// Max is the maximum number of witnesses.
	Max              = 16
	pollInterval     = time.Second
	backoffMax       = time.Minute // between attempts after failures
	requestTimeout   = 10 * time.Second
	responseBytesMax = 4 << 10
)

// Config describes one witness.
type Config struct {
	Key string // verifier key of c2sp.org/signed-note, signature type 0x04
	URL string // /add-checkpoint is appended
}

// Client collects the signatures of all witnesses.
type Client struct {
	witnesses []*witness
	state     fsm.ViewOpener
	http      *http.Client
	log       *slog.Logger

	mu sync.Mutex // guards cosignedBody and signatureLine of each witness
}

// witness is the client's record of one external witness.
type witness struct {
	verifier      *torchwood.CosignatureVerifier
	url           string
	originLine    string // owned by its goroutine: the log to which knownSize belongs
	knownSize     int64  // owned by its goroutine: size of its last cosigned checkpoint, as far as this node knows
	cosignedBody  string // under mu: body of the checkpoint that signatureLine cosigns
	signatureLine []byte // under mu: the signature line
}

// NewClient returns a client that asks external witnesses to cosign the region's certified checkpoints, which it reads
// from state. It sends nothing before [Client.Run].
func NewClient(configs []Config, state fsm.ViewOpener, log *slog.Logger) (*Client, error) {
	if len(configs) > Max {
		return nil, fmt.Errorf("too many witnesses: %d (limit %d)", len(configs), Max)
	}

	client := &Client{state: state, log: log, http: &http.Client{
		Timeout:       requestTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
	for _, cfg := range configs {
		verifier, err := torchwood.NewCosignatureVerifier(cfg.Key)
		if err != nil {
			return nil, fmt.Errorf("witness %.100q: %w: its key must look like witness.example/w+0123abcd+BASE64, "+
				"of type 0x04", cfg.Key, err)
		}
		u, err := url.Parse(cfg.URL)
		if err != nil || !isHTTPPrefix(u) {
			return nil, fmt.Errorf("witness %s: invalid URL %.200q: must look like https://witness.example/prefix",
				verifier.Name(), cfg.URL)
		}
		client.witnesses = append(client.witnesses, &witness{
			verifier: verifier,
			url:      strings.TrimRight(cfg.URL, "/") + "/add-checkpoint",
		})
	}

	return client, nil
}

// isHTTPPrefix reports whether u is an HTTP URL to which a path can be appended.
func isHTTPPrefix(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Host != "" && u.RawQuery == "" && u.Fragment == ""
}

// Lines returns the witnesses' signature lines for the checkpoint with this body, in the order of the configuration.
// Only each witness's latest signature is kept.
func (c *Client) Lines(body []byte) (lines [][]byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.witnesses {
		if w.cosignedBody == string(body) {
			lines = append(lines, w.signatureLine)
		}
	}
	return lines
}

// Run polls for new certificates, and asks the external witnesses to cosign them, each from its own goroutine, until
// ctx ends.
func (c *Client) Run(ctx context.Context) {
	var wg sync.WaitGroup
	for _, w := range c.witnesses {
		wg.Go(func() { c.pollWitness(ctx, w) })
	}
	wg.Wait()
}

// pollWitness keeps one witness up to date until ctx ends. It checks for a new certificate every pollInterval, and
// backs off after failures. It logs an error only if that differs from the previous one.
func (c *Client) pollWitness(ctx context.Context, w *witness) {
	failures := 0
	lastMessage := ""
	for ctx.Err() == nil {
		err := c.requestCosignature(ctx, w)
		if ctx.Err() != nil {
			return
		}

		failures++
		if err == nil {
			failures = 0
			lastMessage = ""
		} else if err.Error() != lastMessage {
			lastMessage = err.Error()
			c.log.Warn("external witness is not cosigning", "witness", w.verifier.Name(), "cause", err)
		}

		_ = periodic.Sleep(ctx, periodic.Backoff(pollInterval, backoffMax, failures+1))
	}
}

// request is the latest certificate in the form that a witness needs.
type request struct {
	doc        *federation.Document
	cert       []byte
	checkpoint *checkpoint.Checkpoint
	note       []byte         // the certificate with only the origin's signature
	proof      tlog.TreeProof // from the witness's known size
}

// requestCosignature sends the latest certified checkpoint to a witness and stores its cosignature. It does nothing if
// there is no certificate, or if the witness has cosigned it already.
func (c *Client) requestCosignature(ctx context.Context, w *witness) error {
	// If w.knownSize is outdated, the witness responds with its actual size, for a second attempt.
	for range 2 {
		// The view is closed before the request, because a witness may respond slowly.
		req, err := fsm.Query(c.state, func(v *fsm.View) (*request, error) { return c.nextRequest(v, w) })

		// The node has no open ledger right now.
		if errors.Is(err, fsm.ErrNoState) {
			return nil
		}
		if err != nil || req == nil {
			return err
		}

		retry, err := c.submitCheckpoint(ctx, w, req)
		if err != nil || !retry {
			return err
		}
	}
	return nil
}

// nextRequest builds the request for the latest certificate in view, with a consistency proof from the size that the
// witness last cosigned. It returns nil if there is nothing to send. It resets that size if the ledger has a new name,
// or if the proof's hashes are pruned.
func (c *Client) nextRequest(view *fsm.View, to *witness) (req *request, err error) {
	unsigned, cert, err := view.LatestCertificate()
	if err != nil || unsigned == nil {
		return nil, err
	}

	doc, err := view.Document()
	if err != nil {
		return nil, err
	}

	req = &request{doc: doc, cert: cert, checkpoint: unsigned.Checkpoint()}

	// The origin line names the ledger, and changes with each recovery of the region. To a witness, that is a different
	// log.
	if to.originLine != req.checkpoint.OriginLine {
		to.originLine = req.checkpoint.OriginLine
		to.knownSize = 0
	}

	c.mu.Lock()
	isCosigned := to.cosignedBody == string(req.checkpoint.Body())
	c.mu.Unlock()

	region, listed := doc.Region(req.checkpoint.Region())

	// The witness knows a larger size if another node of the region has sent it a later checkpoint.
	if isCosigned || !listed || to.knownSize > req.checkpoint.Size {
		return nil, nil
	}

	req.proof, err = view.Ledger().ConsistencyProof(to.knownSize, req.checkpoint.Size)
	if errors.Is(err, merkle.ErrPruned) {
		err = fmt.Errorf("witness last cosigned %d entries, and only a node with --archive can prove that the ledger "+
			"extends them: %w", to.knownSize, err)
		to.knownSize = 0 // fetch its size again, because another node may bring it up to date
	}
	if err != nil {
		return nil, err
	}

	err = req.keepOriginSignature(region)
	return req, err
}

// keepOriginSignature sets req.note to the certificate with only the signature of region, whose ledger it certifies. A
// witness does not need the other regions' cosignatures, and rejects long requests.
func (req *request) keepOriginSignature(region *federation.Region) error {
	// The log key is the one with which the region signed checkpoints under that version of the federation document.
	verifier, err := checkpoint.Verifier(req.checkpoint.OriginLine, region.LogKeyAt(req.checkpoint.Document))
	if err != nil {
		return err
	}

	opened, err := note.Open(req.cert, note.VerifierList(verifier))
	if err != nil {
		return fmt.Errorf("open the latest certificate: %w", err)
	}

	opened.UnverifiedSigs = nil
	req.note, err = note.Sign(opened)
	return err
}

// submitCheckpoint posts req to a witness, and handles the status codes of c2sp.org/tlog-witness. On success, it
// verifies and stores the cosignature. If the witness has a different size than expected, it records that size and sets
// retry.
func (c *Client) submitCheckpoint(ctx context.Context, to *witness, req *request) (retry bool, err error) {
	status, response, err := c.postRequest(ctx, to, req)
	if err != nil {
		return false, err
	}

	switch status {
	case http.StatusOK:
		line, _, _ := bytes.Cut(response, []byte("\n"))
		line = append(line, '\n')
		if err := certificate.CheckWitness(req.cert, line, to.verifier, req.doc); err != nil {
			return false, err
		}
		c.mu.Lock()
		to.cosignedBody = string(req.checkpoint.Body())
		to.signatureLine = line
		c.mu.Unlock()

		to.knownSize = req.checkpoint.Size
		return false, nil
	case http.StatusConflict:
		size, err := strconv.ParseInt(strings.TrimSpace(string(response)), 10, 64)
		if err != nil || size < 0 {
			return false, fmt.Errorf("witness returned 409 without its tree size: %.80q", response)
		}
		to.knownSize = size
		return true, nil
	case http.StatusNotFound:
		return false, fmt.Errorf("it does not recognize the log %s: ask its operator to add the log and its key (404)",
			req.checkpoint.OriginLine)
	case http.StatusForbidden:
		return false, fmt.Errorf("it rejected the log key for %s (403)", req.checkpoint.OriginLine)
	case http.StatusUnprocessableEntity:
		return false, fmt.Errorf("it reports that %d entries do not extend the %d that it previously cosigned (422)",
			req.checkpoint.Size, to.knownSize)
	}

	return false, fmt.Errorf("it returned status %d: %.80q", status, response)
}

// postRequest sends an add-checkpoint request (c2sp.org/tlog-witness), and returns the HTTP status and at most
// responseBytesMax of the body.
func (c *Client) postRequest(ctx context.Context, to *witness, req *request) (status int, response []byte, err error) {
	// The body has the old size, one line for each hash of the proof, a blank line, and the signed checkpoint.
	body := fmt.Appendf(nil, "old %d\n", to.knownSize)
	for _, h := range req.proof {
		body = base64.StdEncoding.AppendEncode(body, h[:])
		body = append(body, '\n')
	}
	body = append(body, '\n')
	body = append(body, req.note...)

	post, err := http.NewRequestWithContext(ctx, http.MethodPost, to.url, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}

	res, err := c.http.Do(post)
	if err != nil {
		return 0, nil, err
	}
	defer res.Body.Close()

	response, err = io.ReadAll(io.LimitReader(res.Body, responseBytesMax))
	return res.StatusCode, response, err
}
