package discover

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/internal/progress"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

const (
	headTimeout    = 5 * time.Second
	pageRetryDelay = 2 * time.Second
	// pageTimeout is long because a page can contain a whole document, and must also arrive over a slow link.
	pageTimeout = time.Minute

	pageBytes       = 256 << 10 // a page is complete once it has reached this size
	pagesMax        = 512       // of one history
	pageTries       = 3
	historyBytesMax = 64 << 20

	// headOnly, as the position in a request, requests the head instead of a page.
	headOnly = -1
)

// response is what a [Source] sends: either the head and the voters' addresses, or one page of changes.
type response struct {
	Changes []change      `cbor:"1,keyasint,omitempty"`
	Head    head          `cbor:"2,keyasint"`
	Voters  []addressHint `cbor:"3,keyasint,omitempty"`
}

// addressHint lists the addresses of a voter, as reported by some node.
type addressHint struct {
	Node      []byte   `cbor:"1,keyasint" json:"node"` // its key
	Addresses []string `cbor:"2,keyasint" json:"addresses"`
}

// head lists the digests of all changes that a region has committed. A voter signs it with the region's log key.
type head struct {
	Digests   []byte         `cbor:"1,keyasint,omitempty"` // the SHA-256 digests of the changes, concatenated
	LogKey    federation.Key `cbor:"2,keyasint"`
	Signature []byte         `cbor:"3,keyasint,omitempty"`
}

// headOf returns an unsigned head for the changes of a voter history: the concatenation of their digests.
func headOf(changes []change) head {
	var h head
	for _, c := range changes {
		digest := c.digest()
		h.Digests = append(h.Digests, digest[:]...)
	}
	return h
}

// len returns the number of changes.
func (h *head) len() int { return len(h.Digests) / sha256.Size }

func (h *head) digestAt(position int) [32]byte { return [32]byte(h.Digests[position*sha256.Size:]) }

// signedMessage returns what the region's log key signs for this list of changes. It is a single line, so it cannot be
// mistaken for a ledger checkpoint, which the same key signs.
func (h *head) signedMessage(region string) []byte {
	return fmt.Appendf(nil, "bizra-voters/v1 %s %x\n", region, sha256.Sum256(h.Digests))
}

// sign signs this list of changes with the region's signing key, and stores the signature and the public key in it.
func (h *head) sign(region string, logKey pci.Signer) error {
	signature, err := logKey.Sign(h.signedMessage(region))
	if err != nil {
		return fmt.Errorf("sign the voter history: %w", err)
	}

	h.LogKey = logKey.Public()
	h.Signature = signature[:]
	return nil
}

// isSigned reports whether the head has a valid signature by h.LogKey. The caller must decide whether to trust that
// key.
func (h *head) isSigned(region string) bool {
	return ed25519.Verify(h.LogKey[:], h.signedMessage(region), h.Signature)
}

// fetchHead fetches the head of a node's voter history, which lists the digests of all changes, and the addresses of
// the voters. known proves that this host knows the federation; the node remembers that for later page requests. It
// does not verify the head's signature.
func fetchHead(ctx context.Context, h host.Host, node peer.ID, known p2p.Known) (*response, error) {
	ctx, cancel := context.WithTimeout(ctx, headTimeout)
	defer cancel()

	var res response
	if err := p2p.FetchVoters(ctx, h, node, known, headOnly, &res); err != nil {
		return nil, err
	}

	// Drop any changes that the node has included. Only fetchPages checks changes against the head.
	return &response{Head: res.Head, Voters: res.Voters[:min(len(res.Voters), hintsMax)]}, nil
}

// fetchPages downloads the changes of a voter history, starting at position from, and passes each page to handlePage.
// peerHead is the node's list of their digests. It fails if the changes don't match those, or exceed the limits for one
// history.
func fetchPages(
	ctx context.Context, h host.Host, node peer.ID, peerHead *head, from int, handlePage func([]change) error,
) error {
	size := 0
	for pages := 0; from < peerHead.len(); pages++ {
		if pages == pagesMax || size > historyBytesMax {
			return fmt.Errorf("%v sent more than %d pages or %d MiB", node, pagesMax, historyBytesMax>>20)
		}

		page, err := fetchPage(ctx, h, node, from)
		if err != nil {
			return err
		}

		// The region may have committed further changes since the head.
		got := page[:min(len(page), peerHead.len()-from)]
		want := peerHead.Digests[from*sha256.Size:][:len(got)*sha256.Size]
		if len(got) == 0 || !slices.Equal(headOf(got).Digests, want) {
			return fmt.Errorf("%v sent voter changes that differ from the ones it announced", node)
		}

		for _, c := range got {
			size += c.size()
		}
		if err := handlePage(got); err != nil {
			return err
		}
		from += len(got)
	}

	return nil
}

// fetchPage fetches the page of a node's voter history that starts at position from. It retries, because nodes limit
// the request rate, and close an unauthorized peer's connection after a while.
func fetchPage(ctx context.Context, h host.Host, node peer.ID, from int) ([]change, error) {
	ctx, cancel := progress.WithTimeout(ctx, pageTimeout)
	defer cancel()

	for tries := 1; ; tries++ {
		var page response
		err := p2p.FetchVoters(ctx, h, node, nil, int64(from), &page)
		if err == nil || tries == pageTries || periodic.Sleep(ctx, pageRetryDelay) != nil {
			return page.Changes, err
		}
	}
}
