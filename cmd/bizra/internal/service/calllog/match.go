package calllog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// errPruned means that a text could not be compared with a proof. It does not mean that the text is another one.
var errPruned = errors.New("the region has pruned the call, and the node found no archived copy")

// Proofs returns the digests of a call's proof and, if it has one, of the proof of its response.
func Proofs(call *wire.Call) []string {
	return slices.Compact([]string{call.Digest, cmp.Or(call.ResponseDigest, call.Digest)})
}

// Match finds the salted digest of a text in the proofs of a call of this machine, and returns it with its salt. It
// waits until the proofs are attested. The error matches [settings.ErrDigest] if none of them has a digest of the text.
func (l *Log) Match(
	ctx context.Context, region *client.Client, call *wire.Call, text []byte,
) (*settings.OpenedDigest, error) {
	doc, _, err := operate.ActiveDocument(ctx, region)
	if err != nil {
		return nil, err
	}

	// A node would wait in vain for a digest that it has pruned.
	pruned := isPruned(ctx, region, call)
	wait := !pruned

	noMatch := fmt.Errorf("%w, or another machine recorded it", settings.ErrDigest)
	for _, proof := range Proofs(call) {
		verified, err := fetchEnvelope(ctx, region, doc, proof, wait)
		if errors.Is(err, wire.ErrNotFound) && pruned {
			verified, err = fetchArchived(ctx, region, doc, proof, *call.Entry)
		}

		// The response is in a later entry, which the region may still have.
		if errors.Is(err, errPruned) {
			noMatch = fmt.Errorf("could not compare the text with proof %s: %w", proof, err)
			continue
		}
		if err != nil {
			return nil, err
		}

		var envelope any
		if err := json.Unmarshal(verified.Canonical(), &envelope); err != nil {
			return nil, err
		}
		if opened := l.openWithin(envelope, text); opened != nil {
			return opened, nil
		}
	}

	return nil, noMatch
}

// fetchEnvelope returns the envelope in the verified bundle of a proof or an entry.
func fetchEnvelope(
	ctx context.Context, region *client.Client, doc *federation.Document, name string, wait bool,
) (*pci.Envelope, error) {
	bundle, err := region.Bundle(ctx, name, wait)
	if err != nil {
		return nil, err
	}

	found := certificate.VerifyBundle(bundle, doc)
	if !found.Valid() || found.Entry == nil || found.Entry.Envelope == nil {
		return nil, fmt.Errorf("the bundle for proof %s has no valid envelope: inspect it with `bizra bundle %[1]s`",
			name)
	}
	return found.Entry.Envelope, nil
}

// fetchArchived asks for a pruned proof by its entry, because an archive has no index of digests.
func fetchArchived(
	ctx context.Context, region *client.Client, doc *federation.Document, digest string, entry int64,
) (*pci.Envelope, error) {
	envelope, err := fetchEnvelope(ctx, region, doc, strconv.FormatInt(entry, 10), false)
	switch {
	case errors.Is(err, merkle.ErrPruned):
		return nil, fmt.Errorf("%w: query a node that runs with --archive", errPruned)
	case err != nil:
		return nil, err
	case fmt.Sprintf("%x", envelope.Digest()) != digest:
		return nil, fmt.Errorf("%w: entry %d contains a different proof", errPruned, entry)
	}
	return envelope, nil
}

// openWithin returns the salted digest of a text that an object has at any depth, or nil.
func (l *Log) openWithin(value any, text []byte) *settings.OpenedDigest {
	object, _ := value.(map[string]any)
	ref, _ := object["ref"].(string)
	if digest, _ := object["digest"].(string); digest != "" {
		if opened, err := l.Home.OpenDigest(ref, digest, text); err == nil {
			return opened
		}
	}

	for _, field := range object {
		if opened := l.openWithin(field, text); opened != nil {
			return opened
		}
	}
	return nil
}
