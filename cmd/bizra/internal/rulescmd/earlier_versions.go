package rulescmd

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/cmd/bizra/internal/cli"
	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// A version is named by at least six digits of its hash, so a shorter number names a federation document.
// It may have the "v" with which `bizra log` prints it.
var (
	hashPrefix     = regexp.MustCompile(`^[0-9a-f]{6,64}$`)
	documentNumber = regexp.MustCompile(`^v?[1-9][0-9]{0,4}$`)
)

// earlierLayer returns the chosen layer as it was in a version, in its canonical form.
func (opts *constitutionShowOptions) earlierLayer(cmd *cobra.Command, version string) ([]byte, error) {
	if opts.builtIn || opts.isLocal() {
		return nil, usage.Errorf("only the federation and region layers have version history")
	}
	region, err := opts.dialRegion(cmd)
	if err != nil {
		return nil, err
	}
	if opts.layer() == effect.RegionLayer {
		return regionRulesAt(cmd.Context(), region, version)
	}

	if !hashPrefix.MatchString(version) && !documentNumber.MatchString(version) {
		return nil, usage.Errorf("invalid version %q: must be 6 to 64 digits of a constitution hash, "+
			"or a federation document version", version)
	}
	documents, err := fetchAllDocuments(cmd.Context(), region)
	if err != nil {
		return nil, err
	}
	found, err := findVersion(documents, version)
	if err != nil {
		return nil, err
	}

	cli.Note(cmd, "Constitution %s, from federation document version %d. The active version is %d.",
		found.Constitution.PolicyHash(), found.Version, documents[0].Version)
	return found.Constitution.Canonical(), nil
}

// fetchAllDocuments returns the federation documents that a node has, latest first. Each is checked against the digest
// in the next one.
func fetchAllDocuments(ctx context.Context, region *client.Client) ([]*federation.Document, error) {
	doc, _, err := operate.ActiveDocument(ctx, region)
	if err != nil {
		return nil, err
	}

	documents := []*federation.Document{doc}
	for doc.Version > 1 {
		text, err := region.DocumentText(ctx, hex.EncodeToString(doc.Previous[:]))
		if errors.Is(err, wire.ErrNotFound) {
			break // the region joined its federation later
		}
		if err != nil {
			return nil, err
		}

		earlier, err := federation.Parse(text)
		if err != nil || earlier.Digest() != doc.Previous {
			return nil, fmt.Errorf("the node returned an invalid version %d of the federation document: "+
				"try another node",
				doc.Version-1)
		}
		doc = earlier
		documents = append(documents, doc)
	}
	return documents, nil
}

// findVersion returns the latest document that has a number, or whose constitution has a hash with a prefix.
func findVersion(documents []*federation.Document, version string) (found *federation.Document, _ error) {
	var listing strings.Builder
	for _, doc := range documents {
		hash := doc.Constitution.PolicyHash()
		fmt.Fprintf(&listing, "\n  version %d  constitution %s", doc.Version, hash)

		matches := strconv.FormatInt(doc.Version, 10) == strings.TrimPrefix(version, "v")
		if hashPrefix.MatchString(version) {
			matches = strings.HasPrefix(hash, version)
		}

		switch {
		case !matches:
		case found == nil:
			found = doc
		case found.Constitution.PolicyHash() != hash:
			return nil, usage.Errorf("hash prefix %s is ambiguous: specify more digits", version)
		}
	}

	if found == nil {
		return nil, fmt.Errorf("constitution %s not found in this region. Available versions:%s", version, &listing)
	}
	return found, nil
}

// regionRulesAt returns the region's own layer that was active after the entry with an index.
func regionRulesAt(ctx context.Context, region *client.Client, index string) ([]byte, error) {
	at, err := strconv.ParseInt(index, 10, 62)
	if err != nil || at < 0 {
		return nil, usage.Errorf("--layer region: VERSION must be the index of a ledger entry")
	}

	query := wire.EntryQuery{Action: action.RegionRules, Outcome: wire.OutcomeAccepted, Before: at + 1, Limit: 1}
	changes, err := region.Entries(ctx, query, "")
	switch {
	case err != nil:
		return nil, err
	case changes.Behind != nil:
		return nil, fmt.Errorf("the node's entry index is incomplete; try again later: %v", changes.Behind)
	case len(changes.Entries) == 0 && changes.FirstEntry > 0:
		return nil, fmt.Errorf("the node has pruned the entries before %d, including any earlier region rules: "+
			"try a node with longer retention", changes.FirstEntry)
	case len(changes.Entries) == 0:
		return constitution.Stack().Canonical(), nil
	}

	// Only a bundle has the whole proof of an entry.
	text, err := region.Bundle(ctx, strconv.FormatInt(changes.Entries[0].Index, 10), false)
	if err != nil {
		return nil, err
	}
	return regionRulesIn(text)
}

func regionRulesIn(bundleText []byte) ([]byte, error) {
	bundle, err := certificate.ParseBundle(bundleText)
	if err != nil {
		return nil, err
	}
	change, err := entry.Parse(bundle.Entry.Data)
	if err != nil {
		return nil, err
	}
	if !change.Accepted(action.RegionRules) {
		return nil, fmt.Errorf("the node returned entry %d, which contains no rules: try another node", change.Index)
	}

	rules, err := entry.ParseRegionRules(change.Envelope.Canonical(), change.Region)
	if err != nil {
		return nil, err
	}
	return rules.Canonical(), nil
}
