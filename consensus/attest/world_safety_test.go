package attest_test

import (
	"fmt"
	"maps"
	"slices"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// recordMessage records a sent message and assembles every possible certificate, because an attacker has all
// cosignatures that were ever sent.
func (w *world) recordMessage(from string, data []byte) {
	w.t.Helper()
	w.sent = append(w.sent, packet{from: from, data: data})
	s, err := w.openCached(data, w.fed.Document)
	w.mustSucceed(err) // in these tests, even Byzantine regions send only well-formed messages
	w.stats[fmt.Sprintf("sent kind %d", s.Kind)]++
	switch s.Kind {
	case attest.KindCheckpoint:
		w.notes[string(s.Checkpoint.Body())] = s.Note
		for _, name := range w.colluders {
			w.cosignBlindly(name, s.Checkpoint)
		}
	case attest.KindCosignature:
		w.recordCosignature(s)
	case attest.KindCertificate:
		w.recordCertificate(s.Origin, s.Note)
	}
}

func (w *world) recordCertificate(origin string, note []byte) {
	if !slices.ContainsFunc(w.certs[origin], func(b []byte) bool { return string(b) == string(note) }) {
		w.certs[origin] = append(w.certs[origin], note)
	}
}

// recordCosignature records a cosignature, and assembles a certificate if the checkpoint has a quorum. It fails the
// test if an honest region has cosigned a checkpoint that none of its mirrors has reproduced.
func (w *world) recordCosignature(s *attest.Statement) {
	body := string(s.Checkpoint.Body())
	if !slices.Contains(w.colluders, s.Region) && !w.replayed[s.Region+" "+body] {
		w.t.Fatalf("%s cosigned %s at %d, to which none of its mirrors came\n%s",
			s.Region, s.Origin, s.Checkpoint.Size, w.transcript.String())
	}
	if w.cosignatures[body] == nil {
		w.cosignatures[body] = map[string][]byte{}
	}

	known := string(w.cosignatures[body][s.Region]) == string(s.Line)
	w.cosignatures[body][s.Region] = s.Line
	if known && w.assembled[body] || w.notes[body] == nil || len(w.cosignatures[body]) < federation.Quorum(len(w.regionNames()))-1 {
		return
	}

	cert, err := certificate.Assemble(w.notes[body], w.cosignatures[body], w.fed.Document)
	w.mustSucceed(err)
	w.assembled[body] = true
	w.recordCertificate(s.Origin, cert)
}

// cosignBlindly votes for everything, as a Byzantine region does.
func (w *world) cosignBlindly(name string, c *checkpoint.Checkpoint) {
	w.t.Helper()
	if c.Region() == name {
		return
	}
	line, err := certificate.Cosign(c.Body(), name, w.fed.Cosign[name], w.now/1000)
	w.mustSucceed(err)
	data := attest.EncodeCosignature(w.fed.Document.Version, name, c.Body(), line)
	w.logEvent("%s: publish votes/%s: %s", name, c.Region(), w.describe(data))
	w.publish(name, attest.Topic{Name: attest.TopicVotes, Region: c.Region()}, data)
}

// conflictingCertificates returns the pairs of certificates of one origin in which neither covers a prefix of the
// other.
func (w *world) conflictingCertificates() (found []string) {
	w.t.Helper()
	for _, origin := range w.regionNames() {
		var all []*checkpoint.Checkpoint
		for _, note := range w.certs[origin] {
			c, _, err := certificate.Verify(note, w.fed.Document)
			w.mustSucceed(err)
			all = append(all, c)
		}

		for i, a := range all {
			for _, b := range all[:i] {
				if !w.areConsistent(a, b) {
					found = append(found, fmt.Sprintf("%s at %d and at %d", origin, b.Size, a.Size))
				}
			}
		}
	}

	return found
}

// areConsistent reports whether one checkpoint covers a prefix of what the other covers.
func (w *world) areConsistent(a, b *checkpoint.Checkpoint) bool {
	if a.Size == b.Size {
		return *a == *b
	}

	z := w.regions[a.Region()]
	sources := []*ledgerSource{}
	for _, fork := range slices.Sorted(maps.Keys(z.forks)) {
		sources = append(sources, z.servedLedger(w, fork))
	}

	for _, n := range z.nodes {
		sources = append(sources, sourceOf(w, n.state))
	}

	for _, src := range sources {
		if src.root(w, a.Size) == a.Root && src.root(w, b.Size) == b.Root {
			return true
		}
	}

	return false
}
