package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// requestedRegion returns the region that a grant asks for, without a generation. It fails if the request has ended.
func requestedRegion(request *wire.Grant) (*federation.Region, error) {
	state := grant.State(request.State)
	isRegion := request.Role == string(grant.Region) && request.Kind == string(grant.KindKey)
	if !isRegion {
		return nil, fmt.Errorf("%s is not a request from a region: run `bizra access list` to see pending requests",
			request.Name)
	}
	if state != grant.Pending && state != grant.Active {
		return nil, fmt.Errorf("the request from %s is %s: it requires a new invitation code from `bizra "+
			"invite region`",
			request.Name, state)
	}

	server, err := federation.ParseKey(request.Key)
	if err != nil {
		return nil, fmt.Errorf("request from %s: %w", request.Name, err)
	}

	keys := keyring{}
	for purpose, text := range request.Keys {
		if keys[grant.Purpose(purpose)], err = federation.ParseKey(text); err != nil {
			return nil, fmt.Errorf("request from %s: %w", request.Name, err)
		}
	}
	return keys.region(request.Label, server, request.Addresses), nil
}

// Plan returns the document that would follow from accepting all requests, or why one of them cannot be accepted.
func (a *RegionAcceptor) Plan(doc *federation.Document, requests []wire.Grant) (*federation.Document, error) {
	for i := range requests {
		region, err := requestedRegion(&requests[i])
		if err == nil && findListedRegion(doc, region) == nil {
			doc, err = a.withRegion(doc, *region)
		}
		if err != nil {
			return nil, fmt.Errorf("accept %s: %w", requests[i].Name, err)
		}
	}
	return doc, nil
}

// withRegion returns the next version of a document. Every operator gets the same one, and so can continue with it.
func (a *RegionAcceptor) withRegion(was *federation.Document, region federation.Region) (*federation.Document, error) {
	_, taken := was.Region(region.Name)
	if taken && a.Replace != region.Name {
		return nil, fmt.Errorf("region %s already exists in the federation with different keys: revoke this request, "+
			"or add --replace %[1]s if that region equivocated or lost its disks", region.Name)
	}
	if !taken && a.Replace != "" {
		return nil, fmt.Errorf("region %q is new and can only replace a region with the same name: remove --replace",
			region.Name)
	}

	next := was.Next()
	region.Generation = next.Version
	next.Regions = slices.DeleteFunc(next.Regions, func(r federation.Region) bool { return r.Name == region.Name })
	next.Regions = append(next.Regions, region)
	slices.SortFunc(next.Regions, func(x, y federation.Region) int { return strings.Compare(x.Name, y.Name) })

	return next, errors.Join(next.Check(), was.CheckSuccessor(next))
}

// Proposal is a document that waits for other regions.
type Proposal struct {
	Region  string   `json:"region"` // that it adds
	Version int64    `json:"version"`
	Digest  string   `json:"digest"`
	Needed  int      `json:"needed"` // further approvals
	Others  []string `json:"others"` // the regions that can give them
}

// RegionAcceptor adds waiting regions to a federation. It keeps nothing that the ledger lacks, so another one can
// continue.
type RegionAcceptor struct {
	Operator *operate.Operator
	Replace  string // a region whose place a newcomer of the same name may take, with a new ledger

	Probe    func(ctx context.Context, id peer.ID, addresses []string) (string, error) // [p2p.Probe]
	Logf     func(format string, args ...any)                                          // says what it waits for
	Proposed func(Proposal)                                                            // once for each document
}

// joiningRegion is a region that an [RegionAcceptor] is adding.
type joiningRegion struct {
	request  string // the name of its grant
	region   *federation.Region
	proposed string // digest of the last document that was proposed for it
	note     func(format string, args ...any)
}

// Accept proposes a region, and returns the active document once that lists it and has a certificate. It waits for
// the newcomer, for other regions' operators and for certificates until the context ends. It has the errors of
// [operate.Operator.Do], and fails if the request ends or its name is taken.
func (a *RegionAcceptor) Accept(ctx context.Context, request *wire.Grant) (*federation.Document, error) {
	region, err := requestedRegion(request)
	if err != nil {
		return nil, err
	}

	who := &joiningRegion{request: request.Name, region: region, note: suppressRepeats(a.Logf)}
	for {
		doc, own, err := operate.ActiveDocument(ctx, a.Operator.Client)
		if err != nil {
			return nil, err
		}

		adopted := findListedRegion(doc, region) != nil
		attests, err := a.hasCertificate(ctx, doc)

		// A newcomer counts as faulty until it has caught up, so a second one at the same time could stop certificates.
		// A replacement cannot wait, because the region that it replaces may be what stops them.
		mayPropose := !adopted && (attests || a.Replace != "")
		switch {
		case err != nil:
		case adopted && attests:
			return doc, nil
		case mayPropose:
			err = a.proposeIfReady(ctx, doc, own, who)
		default:
			who.note("Waiting for a certificate under version %d. Run `bizra status` to see which votes are missing.",
				doc.Version)
		}
		if err != nil {
			return nil, err
		}

		if err := periodic.Sleep(ctx, pollInterval); err != nil {
			return nil, err
		}
	}
}

// hasCertificate reports whether a quorum of a document's regions has signed this region's latest certificate.
func (a *RegionAcceptor) hasCertificate(ctx context.Context, doc *federation.Document) (bool, error) {
	status, err := a.Operator.Client.Status(ctx)
	if err != nil {
		return false, err
	}
	page, err := a.Operator.Client.Certificates(ctx, max(status.Attestation.Attested-1, 0), 1)
	if err != nil {
		return false, err
	}

	return slices.ContainsFunc(page.Certificates, func(c wire.Certificate) bool {
		_, err := certificate.NewClient(doc).Verify([]byte(c.Note))
		return err == nil
	}), nil
}

// proposeIfReady proposes the region if it responds, unless the operator's own region has approved that document
// already.
func (a *RegionAcceptor) proposeIfReady(
	ctx context.Context, was *federation.Document, own string, who *joiningRegion,
) error {
	region := who.region
	if region.Name == own {
		return fmt.Errorf("%s requests the same name as your own region: revoke the request", who.request)
	}

	next, err := a.withRegion(was, *region)
	if err != nil {
		return fmt.Errorf("%s cannot be added: %w", region.Name, err)
	}

	// Each operator's latest approval counts, so a second one would undo what the operator has approved meanwhile.
	digest := fmt.Sprintf("%x", next.Digest())
	if digest == who.proposed {
		return nil
	}

	status, err := a.Operator.Client.FederationStatus(ctx)
	if err != nil || status.Version != was.Version {
		return err
	}

	var approved []string
	if i := slices.IndexFunc(status.Proposals, func(p wire.Proposal) bool { return p.Digest == digest }); i >= 0 {
		approved = status.Proposals[i].Approved
	}

	if !slices.Contains(approved, own) {
		if ready, err := a.isReady(ctx, who); !ready {
			return err
		}

		result, err := a.Operator.Propose(ctx, was, next)
		if err != nil {
			return err
		}
		approved = slices.Concat(result.Approved, []string{own})
	}

	a.Operator.Signed = nil // other operators have signed only this document
	who.proposed = digest

	others := slices.DeleteFunc(was.RegionNames(), func(name string) bool { return slices.Contains(approved, name) })
	approvals := len(was.Regions) - len(others)
	if needed := federation.DecisionQuorum(len(was.Regions)) - approvals; needed > 0 {
		a.Proposed(Proposal{Region: region.Name, Version: next.Version, Digest: digest, Needed: needed, Others: others})
	}
	return nil
}

// isReady reports whether the region's server responds. It fails if the request no longer waits with the same keys.
func (a *RegionAcceptor) isReady(ctx context.Context, who *joiningRegion) (bool, error) {
	region := who.region
	request, err := a.Operator.Client.Grant(ctx, who.request)
	if err != nil {
		return false, err
	}
	now, err := requestedRegion(request)
	if err != nil {
		return false, err
	}
	if request.State != string(grant.Pending) || !sameKeys(now, region) {
		return false, fmt.Errorf("%s is no longer pending as %s: run `bizra access list` to see pending requests",
			region.Name, Fingerprint(region))
	}

	server := region.Voters[0]
	_, unreachable := a.Probe(ctx, p2p.PeerID(server.NodeKey), server.Addresses)
	if unreachable != nil {
		who.note("Waiting for the server of %s. It must be running and reachable from this machine at %s.",
			region.Name, strings.Join(server.Addresses, " or "))
	}
	return unreachable == nil, nil
}
