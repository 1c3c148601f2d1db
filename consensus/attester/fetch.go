package attester

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	certificatesVersion        = 1
	certificatesPerResponseMax = 8
	fetchTimeout               = 10 * time.Second

	requestBytesMax  = 16<<10 + attest.MessageBytesMax
	responseBytesMax = certificatesPerResponseMax*(attest.MessageBytesMax+8) + 64
)

// certificatesRequest requests the certificates that are newer than the caller's, or the latest ones of the caller's
// region.
type certificatesRequest struct {
	Version uint8        `cbor:"1,keyasint"`
	Have    []regionSize `cbor:"2,keyasint,omitempty"` // at most [federation.RegionsMax]

	// Of is the caller's region, in a request of a [LossDetector]. The response then has bare certificates, without an
	// [attest.Message] around them, under any federation document.
	Of string `cbor:"3,keyasint,omitempty"`
	// Lost is a certificate that the ledger of that region does not contain. Only its voters send it to each other.
	Lost []byte `cbor:"4,keyasint,omitempty"`
}

// regionSize is the number of entries of a region that the caller's latest certificate covers.
type regionSize struct {
	_      struct{} `cbor:",toarray"`
	Region string
	Size   int64
}

// certificatesResponse has at most [certificatesPerResponseMax] certificates, each an encoded [attest.Message]. If it
// is full, the peer may have more.
type certificatesResponse struct {
	Certificates [][]byte `cbor:"1,keyasint,omitempty"`
}

// ServeConfig configures [CertificateCache.Serve]. All fields are required.
type ServeConfig struct {
	Host     host.Host
	Access   *p2p.Access
	Document func() *federation.Document // active
	// Stored returns the latest certificates of a region that the node has outside the cache, which is empty after a
	// restart. An error means that the node cannot read them yet.
	Stored func(region string) ([][]byte, error)
	// Observe is [LossDetector.Observe].
	Observe func(note []byte)
}

// Serve serves [p2p.ProtocolCertificates]. A node of this region can fetch newer certificates of all regions. A voter
// of any region can fetch those of its own region, to check whether that has lost entries ([LossDetector]). A voter of
// this region can also report such a loss.
func (c *CertificateCache) Serve(cfg ServeConfig) *p2p.Server {
	limits := p2p.Limits{
		RequestBytesMax: requestBytesMax, ResponseBytesMax: responseBytesMax, ConcurrentMax: 16, PerPeerMax: 1,
		PerPeerPerSecond: 1, PerPeerBurst: federation.RegionsMax/certificatesPerResponseMax + 2,
	}
	handle := func(_ context.Context, from peer.ID, req *certificatesRequest) (*certificatesResponse, error) {
		if req.Version != certificatesVersion {
			detail := fmt.Sprintf("version %d of the certificates request is not supported: "+
				"this node supports version %d", req.Version, certificatesVersion)
			return nil, &p2p.RemoteError{Code: "version", Detail: detail}
		}

		place := cfg.Access.Place(from)
		switch {
		// A node of this region polls for the certificates of all regions. Other requests name the caller's region in
		// Of.
		case req.Of == "" && place.Role != p2p.Foreign:
			return c.respondWithNewer(req, cfg.Document())
		case !place.IsInRegion(req.Of):
			return nil, &p2p.RemoteError{Code: "region", Detail: "peers can only request " +
				"certificates for their own region"}
		case place.Role == p2p.Voter && req.Lost != nil:
			// Another voter of this region has a certificate for entries that the region's ledger lacks.
			cfg.Observe(req.Lost)
		}
		return c.respondToLossQuery(req.Of, cfg.Stored)
	}
	return p2p.Serve(cfg.Host, cfg.Access, p2p.ProtocolCertificates, limits, handle)
}

// respondToLossQuery responds with the latest certificates of the caller's region, from disk (stored) and from the
// cache. The caller's [LossDetector] compares them with its ledger, to find out whether its region has lost entries.
func (c *CertificateCache) respondToLossQuery(
	region string, stored func(string) ([][]byte, error),
) (*certificatesResponse, error) {
	notes, err := stored(region)
	cached := c.Latest(region).Note
	// An empty response would tell the caller that there is no certificate. An error makes it retry.
	if err != nil && cached == nil {
		return nil, &p2p.RemoteError{Code: "starting", Detail: "this node has not opened that ledger yet"}
	}

	notes = slices.DeleteFunc(append(notes, cached), func(note []byte) bool { return note == nil })
	return &certificatesResponse{Certificates: slices.CompactFunc(notes, bytes.Equal)}, nil
}

// respondWithNewer responds with the cached certificates that cover more entries than those which the request lists, up
// to [certificatesPerResponseMax]. It omits those from another version of the federation document than doc, which the
// caller would reject.
func (c *CertificateCache) respondWithNewer(
	req *certificatesRequest, doc *federation.Document,
) (*certificatesResponse, error) {
	if len(req.Have) > federation.RegionsMax {
		detail := fmt.Sprintf("request lists %d regions (limit %d)", len(req.Have), federation.RegionsMax)
		return nil, &p2p.RemoteError{Code: "malformed", Detail: detail}
	}

	have := make(map[string]int64, len(req.Have))
	for _, h := range req.Have {
		have[h.Region] = h.Size
	}

	res := &certificatesResponse{}
	for _, r := range doc.Regions {
		latest := c.Latest(r.Name)
		if latest.Size <= have[r.Name] || len(res.Certificates) == certificatesPerResponseMax {
			continue
		}
		if cp, err := checkpoint.ParseUnverified(latest.Note); err == nil && cp.Document == doc.Version {
			m := attest.Message{Kind: attest.KindCertificate, Document: doc.Version, Payload: latest.Note}
			res.Certificates = append(res.Certificates, m.Encode())
		}
	}

	return res, nil
}

// CertificateFetcher polls peers for the certificates that a cache lacks. Only one goroutine at a time may use it.
type CertificateFetcher struct {
	Cache    *CertificateCache
	Host     host.Host
	Document func() *federation.Document                                   // active
	Open     func([]byte, *federation.Document) (*attest.Statement, error) // [attest.Open], or the same with a cache
	// OnCertificate is called with each verified certificate and its message. It must add the certificate to Cache,
	// because the next request lists what Cache has.
	OnCertificate func(cert attest.NewCertificate, message []byte)

	lastPeer peer.ID
}

// Fetch requests the certificates that gossip has not delivered from one of the peers, and passes them to
// OnCertificate. It picks a different peer each time, because one may have none. It sorts peers in place.
func (f *CertificateFetcher) Fetch(ctx context.Context, peers []peer.ID) error {
	if len(peers) == 0 {
		return nil
	}

	ctx, cancel := progress.WithTimeout(ctx, fetchTimeout)
	defer cancel()

	// Take the peer after the previous one, or at first the one after this node.
	slices.Sort(peers)
	at, found := slices.BinarySearch(peers, cmp.Or(f.lastPeer, f.Host.ID()))
	if found {
		at++
	}
	from := peers[at%len(peers)]
	f.lastPeer = from

	// A full response means that the peer may have more.
	for range federation.RegionsMax/certificatesPerResponseMax + 1 {
		var res certificatesResponse
		err := p2p.CallLimit(ctx, f.Host, from, p2p.ProtocolCertificates, responseBytesMax, f.newRequest(), &res)
		if err != nil {
			return fmt.Errorf("request certificates from %v: %w", from, err)
		}

		for _, payload := range res.Certificates[:min(len(res.Certificates), certificatesPerResponseMax)] {
			if err := f.verifyAndDeliver(payload); err != nil {
				return fmt.Errorf("certificate from %v: %w", from, err)
			}
		}

		if len(res.Certificates) < certificatesPerResponseMax {
			return nil
		}
	}

	return nil
}

// newRequest returns a request that lists the size of each region's cached certificate.
func (f *CertificateFetcher) newRequest() *certificatesRequest {
	req := &certificatesRequest{Version: certificatesVersion}
	doc := f.Document()
	for _, r := range doc.Regions {
		// Omit a certificate under an earlier federation document, because any certificate under the active one
		// replaces it, even a smaller one.
		if latest := f.Cache.Latest(r.Name); checkpoint.DocumentVersion(latest.Note) >= doc.Version {
			req.Have = append(req.Have, regionSize{Region: r.Name, Size: latest.Size})
		}
	}
	return req
}

// verifyAndDeliver verifies that a message is a valid certificate under the active federation document, and passes it
// to OnCertificate.
func (f *CertificateFetcher) verifyAndDeliver(payload []byte) error {
	st, err := f.Open(payload, f.Document())
	if err != nil {
		return err
	}
	if st.Kind != attest.KindCertificate {
		return fmt.Errorf("%w: got a statement of kind %d, expected a certificate", attest.ErrMessage, st.Kind)
	}
	f.OnCertificate(attest.NewCertificate{Origin: st.Origin, Size: st.Checkpoint.Size, Note: st.Note}, payload)
	return nil
}
