package calllog

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/bizra/bizra/fsm/certificate"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/service/settings"
)

// Match finds the salted digest of a text in some proofs of this machine, and returns it with its salt. It waits until
// the proofs are attested. The error matches [settings.ErrDigest] if none of them has a digest of the text.
func (l *Log) Match(
	ctx context.Context, region *client.Client, proofs []string, text []byte,
) (*settings.Opened, error) {
	doc, _, err := operate.InForce(ctx, region)
	if err != nil {
		return nil, err
	}

	for _, proof := range proofs {
		bundle, err := region.Bundle(ctx, proof, true)
		if err != nil {
			return nil, err
		}

		found := certificate.VerifyBundle(bundle, doc)
		if !found.Valid() || found.Entry == nil || found.Entry.Envelope == nil {
			return nil, fmt.Errorf("the bundle of proof %s has no valid envelope: `bizra verify` says why", proof)
		}

		var envelope any
		if err := json.Unmarshal(found.Entry.Envelope.Canonical(), &envelope); err != nil {
			return nil, err
		}
		if opened := l.openWithin(envelope, text); opened != nil {
			return opened, nil
		}
	}

	return nil, fmt.Errorf("%w, or another machine recorded it", settings.ErrDigest)
}

// openWithin returns the salted digest of a text that an object has at any depth, or nil.
func (l *Log) openWithin(value any, text []byte) *settings.Opened {
	object, _ := value.(map[string]any)
	ref, _ := object["ref"].(string)
	if digest, _ := object["digest"].(string); digest != "" {
		if opened, err := l.Governor.OpenDigest(ref, digest, text); err == nil {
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
