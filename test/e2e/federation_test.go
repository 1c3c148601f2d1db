package e2e

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/workload"
)

// unattestedFor is how long a test watches that a proof is not attested.
const unattestedFor = 3 * time.Second

// awaitFinality submits a step and waits until it is attested. If it wants an error, it waits until the limit, and the
// step must then be committed but not attested.
func awaitFinality(t *testing.T, a *workload.Agent, s workload.Step, limit time.Duration, want error) {
	t.Helper()
	acked := mustAck(t, a, s)
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()

	if _, err := a.Client.Await(ctx, acked.Receipt.Digest, outcome.FinalityAttested); !errors.Is(err, want) {
		t.Fatalf("wait until it is attested: %v", err)
	}

	finality := outcome.FinalityAttested
	if want != nil {
		finality = outcome.FinalityCommitted
	}
	if r, err := a.Client.Receipt(t.Context(), acked.Receipt.Digest); err != nil || r.Finality != finality {
		t.Fatalf("the receipt is %+v, %v, and it should be %s", r, err, finality)
	}
}

func readDocument(t *testing.T, path string) *federation.Document {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	doc, err := federation.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	return doc
}

// awaitCertificate waits until a voter serves a certificate of at least size entries, and verifies it.
func awaitCertificate(
	t *testing.T, v *Node, doc *federation.Document, size int64,
) (c *checkpoint.Checkpoint, cosigners []string) {
	t.Helper()
	Await(t, fmt.Sprintf("wait until %s has a certificate of %d entries", v.Name, size), func(ctx context.Context) error {
		text, err := fetch(ctx, v.Ready.HTTP+"/checkpoint")
		if err != nil {
			return err
		}
		if c, cosigners, err = certificate.Verify(text, doc); err != nil {
			return err
		}
		if c.Size < size {
			return fmt.Errorf("it has one of %d", c.Size)
		}
		return nil
	})

	slices.Sort(cosigners)
	return c, cosigners
}

func fetch(ctx context.Context, url string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}

	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()

	text, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", answer.Status, text)
	}
	return text, err
}

// hasEvidenceAgainst reports whether a voter has evidence against a region, according to its status and its metrics.
func hasEvidenceAgainst(t *testing.T, v *Node, region string) bool {
	t.Helper()
	s, err := v.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	by := slices.ContainsFunc(s.Regions, func(r wire.RegionStatus) bool { return r.Region == region && r.Evidence })
	text, err := fetch(t.Context(), v.Ready.HTTP+"/metrics")
	if err != nil {
		t.Fatal(err)
	}
	return by && bytes.Contains(text, fmt.Appendf(nil, "\nbizra_attest_evidence{origin=%q} 1\n", region))
}

// TestFederation_ConvictsAndReadmitsByzantineRegion steals the keys of one of four regions.
func TestFederation_ConvictsAndReadmitsByzantineRegion(t *testing.T) {
	t.Parallel()
	convictAndReadmit(t, newFederation(t, Options{Name: "test"}, "a", "b", "c", "d"))
}

// convictAndReadmit starts four regions, and lets the last one sign two histories.
func convictAndReadmit(t *testing.T, regions []*Region) {
	a, b, c, d := regions[0], regions[1], regions[2], regions[3]
	startAll(regions...)
	honest := slices.Concat(a.Voters, b.Voters, c.Voters)
	inA := a.Agent("builder", &workload.Record{}, a.Voters...)
	inD := d.Agent("driver", &workload.Record{}, d.Voters...)

	awaitFinality(t, inD, workload.OpenStep("d", "honest"), Patience, nil)
	if slices.ContainsFunc(honest, func(v *Node) bool { return hasEvidenceAgainst(t, v, "d") }) {
		t.Fatal("a voter has evidence against d before d lied")
	}

	equivocate(t, d.Voters[2], d.Voters[1], a.Voters[0])
	for _, v := range honest {
		Await(t, "wait until "+v.Name+" has evidence against d", func(context.Context) error {
			return errUnless(hasEvidenceAgainst(t, v, "d"))
		})
	}
	if out := b.MustBizra("status", "--node", b.Voters[1].Ready.HTTP); !strings.Contains(out, "EVIDENCE") {
		t.Errorf("the status of b-2 does not show the evidence:\n%s", out)
	}

	awaitFinality(t, inA, workload.OpenStep("a", "without-d"), Patience, nil)
	awaitFinality(t, inD, workload.OpenStep("d", "convicted"), unattestedFor, client.ErrFinalityNotReached)

	// The stolen voter has stopped. The region continues with its leader, which has every acknowledged proof.
	survivor := d.Leader()
	for _, v := range d.Others(survivor) {
		if v != d.Voters[2] {
			v.Stop()
		}
	}
	survivor.Stop()

	recoveryDrill{t, d, survivor, []string{"--yes", "--timeout", "1s"}}.mustSucceed()
	d.Voters = []*Node{survivor}
	survivor.Start()
	survivor.AwaitReady()
	readmit(t, survivor, 2, operatorOf(a), operatorOf(b), operatorOf(c))
	for _, v := range honest {
		awaitVersion(t, v, 2)
	}

	reopen(d, survivor)
	awaitFinality(t, d.Agent("returned", &workload.Record{}, survivor), workload.OpenStep("d", "back"), Patience, nil)
}

// equivocate stops a voter and uses the keys in its data directory to sign another ledger than the certified one. It
// sends the result to a voter of another region.
func equivocate(t *testing.T, stolen, speaker, to *Node) {
	t.Helper()
	stolen.Stop()
	h, err := datadir.Open(stolen.DataDir)
	if err != nil {
		t.Fatal(err)
	}

	c, _ := awaitCertificate(t, speaker, h.Document, 1)
	sendOtherRoot(t, h, c, to.r.Name, to.Ready.Address)
}

// sendOtherRoot signs a checkpoint that contradicts c with the keys in a data directory, and sends it to the voter of
// another region at a multiaddr.
func sendOtherRoot(t *testing.T, h *datadir.DataDir, c *checkpoint.Checkpoint, region, to string) {
	t.Helper()
	c.Root = sha256.Sum256(c.Root[:])
	forged, err1 := checkpoint.Sign(c, h.Keys.Log)
	address, err2 := p2p.ParseAddress(to)
	host, err3 := p2p.NewHost(p2p.Config{Key: h.NodeKey})
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}

	message := attest.Message{Kind: attest.KindCheckpoint, Document: h.Document.Version, Payload: forged}
	request := &attest.Exchange{
		Version:  1,
		Region:   c.Region(),
		To:       region,
		Document: h.Document.Version,
		Messages: [][]byte{message.Encode()},
	}

	var response attest.Exchange
	err := errors.Join(host.Connect(t.Context(), address), p2p.CallLimit(t.Context(), host, address.ID, p2p.ProtocolAttest, attest.ExchangeBytesMax+32<<10, request, &response), host.Close())
	if err != nil || !slices.Equal(response.Evidence, []string{c.Region()}) {
		t.Fatalf("%s has evidence against %v, want %s: %v", to, response.Evidence, c.Region(), err)
	}
}
