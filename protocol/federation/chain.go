package federation

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/zeebo/blake3"

	"github.com/bizra/bizra/pci"
)

// DigestOf returns the digest of a document from its canonical form. It does not parse the document.
func DigestOf(canonical []byte) [32]byte {
	return blake3.Sum256(append([]byte(documentDomain), canonical...))
}

// Next returns a copy of the document as its next version. The caller can change it.
func (d *Document) Next() *Document {
	next := &Document{
		Version:      d.Version + 1,
		Previous:     d.Digest(),
		Name:         d.Name,
		Constitution: d.Constitution,
		Regions:      slices.Clone(d.Regions),
		LastRemoval:  d.LastRemoval,
	}

	for i := range next.Regions {
		r := &next.Regions[i]
		r.Operators = slices.Clone(r.Operators)
		r.Logins = slices.Clone(r.Logins)
		r.Voters = slices.Clone(r.Voters)
		r.FormerLogKeys = slices.Clone(r.FormerLogKeys)
		if r.Market != nil {
			rules := *r.Market
			r.Market = &rules
		}
	}

	return next
}

// SetKeys gives a region new keys, with which it continues its ledger. d must be the result of [Document.Next].
func (d *Document) SetKeys(r *Region, log, cosign Key) {
	r.FormerLogKeys = append(r.FormerLogKeys, FormerKey{r.LogKey, d.Version - 1})
	r.LogKey = log
	r.CosignKey = cosign
}

// RemoveRegion removes a region from the federation. d must be the result of [Document.Next].
func (d *Document) RemoveRegion(name string) {
	d.Regions = slices.DeleteFunc(d.Regions, func(r Region) bool { return r.Name == name })
	d.LastRemoval = d.Version
}

// KeysSince returns the first version that had the same regions, generations, log keys and cosign keys as this one.
// A quorum under any version since then is also a quorum under this one.
func (d *Document) KeysSince() int64 {
	since := max(d.LastRemoval, 1)
	for i := range d.Regions {
		since = max(since, d.Regions[i].KeysSince())
	}
	return since
}

// CheckSuccessor checks that next may become active after this document. It must be the next version of the same
// federation. It may change the constitution. In each region, it may change the operators, the voters' addresses and
// the numbers of the market. It may also do one of the following with one region: add it, remove
// it, give it new keys, or begin its next generation.
func (d *Document) CheckSuccessor(next *Document) error {
	switch {
	case next.Name != d.Name:
		return fmt.Errorf("it belongs to federation %q, but the document in force belongs to %q", next.Name, d.Name)
	case next.Version != d.Version+1:
		return fmt.Errorf("it has version %d, but version %d is in force, so the next one must be %d",
			next.Version, d.Version, d.Version+1)
	case next.Previous != d.Digest():
		return fmt.Errorf("it follows the document with digest %x, but the one in force has digest %x: amend that one",
			next.Previous, d.Digest())
	}

	// begins has the regions that get a new ledger or new keys, and ends those that are removed.
	var begins, ends []string
	for i := range next.Regions {
		region := &next.Regions[i]
		was, ok := d.Region(region.Name)
		if !ok || region.Generation == next.Version {
			begins = append(begins, region.Name)
			if err := region.checkNewGeneration(was, next.Version); err != nil {
				return err
			}
			continue
		}

		if region.LogKey != was.LogKey || region.CosignKey != was.CosignKey {
			begins = append(begins, region.Name)
		}
		if err := was.checkSuccessor(region, d.Version); err != nil {
			return fmt.Errorf("region %q: %w", was.Name, err)
		}
		if err := was.checkMarket(region, len(d.Regions) > 1); err != nil {
			return fmt.Errorf("region %q: %w", was.Name, err)
		}
	}

	for i := range d.Regions {
		if _, ok := next.Region(d.Regions[i].Name); !ok {
			ends = append(ends, d.Regions[i].Name)
		}
	}

	if len(begins)+len(ends) > 1 {
		return fmt.Errorf("it adds, replaces or gives new keys to the regions %q and removes %q: "+
			"each version can do that with one region", begins, ends)
	}

	// A removed region leaves no other trace, and a verifier must know since when the regions are the same.
	lastRemoval := d.LastRemoval
	if len(ends) > 0 {
		lastRemoval = next.Version
	}
	if next.LastRemoval != lastRemoval {
		return fmt.Errorf("last_removal is %d: it must be %d, the last version that removed a region",
			next.LastRemoval, lastRemoval)
	}
	return nil
}

// checkNewGeneration checks a region that begins a ledger with this version of the document. was is its previous
// generation, or nil if the region is new.
func (r *Region) checkNewGeneration(was *Region, version int64) error {
	if r.Generation != version {
		return fmt.Errorf("region %q is new: its generation must be %d, the version of the document", r.Name, version)
	}
	if was != nil && (r.LogKey == was.LogKey || r.CosignKey == was.CosignKey) {
		return fmt.Errorf("region %q begins a generation with a key of the previous one: it needs new keys", r.Name)
	}
	if r.Keeps == (LedgerPrefix{}) {
		return nil
	}

	if was == nil {
		return fmt.Errorf("region %q is new, so it cannot keep entries of an earlier ledger", r.Name)
	}
	if err := was.checkMarket(r, true); err != nil {
		return fmt.Errorf("region %q: %w", r.Name, err)
	}
	return nil
}

func sameVoter(a, b Voter) bool { return a.Name == b.Name && a.NodeKey == b.NodeKey }

// checkSuccessor checks the changes of a region that continues its ledger. version is that of the document with r.
func (r *Region) checkSuccessor(next *Region, version int64) error {
	former := r.FormerLogKeys
	if next.LogKey != r.LogKey || next.CosignKey != r.CosignKey {
		former = append(slices.Clone(former), FormerKey{r.LogKey, version})
	}

	switch {
	case next.Generation != r.Generation:
		return fmt.Errorf("generation cannot be changed, except for a region that begins a new ledger")
	case (next.LogKey != r.LogKey) != (next.CosignKey != r.CosignKey):
		return fmt.Errorf("log_key and cosign_key can only be changed together")
	case !slices.Equal(next.FormerLogKeys, former):
		return fmt.Errorf("former_log_keys must have the log keys that the region had before; " +
			"`bizra federation propose --new-keys` adds them")
	case !slices.EqualFunc(next.Voters, r.Voters, sameVoter):
		return fmt.Errorf("the founding voters cannot be changed: `bizra region` changes who votes, in the ledger")
	case next.Keeps != r.Keeps:
		return fmt.Errorf("keeps cannot be changed, except for a region that begins a generation")
	}

	return nil
}

// checkMarket refuses a document that would take away what owners hold in the region's market.
func (r *Region) checkMarket(next *Region, federated bool) error {
	switch {
	case r.Market == nil:
		return nil
	case next.Market == nil:
		return fmt.Errorf("its market cannot be removed, because owners hold credits and licenses in it")
	case federated && next.Market.Supply < r.Market.Supply:
		return fmt.Errorf("market: supply_micro cannot be lowered in a federation of several regions, " +
			"because owners may hold the credits when the document comes in force")
	}
	return nil
}

// Readmitted returns the region that begins a generation with this version and keeps entries of its ledger, or nil.
// [Document.CheckSuccessor] allows only one.
func (d *Document) Readmitted() *Region {
	for i := range d.Regions {
		if r := &d.Regions[i]; r.Generation == d.Version && r.Keeps.Entries > 0 {
			return r
		}
	}
	return nil
}

// ChangedRegions returns the regions that continue under next with other operators, addresses, keys or market rules.
func (d *Document) ChangedRegions(next *Document) []string {
	var names []string
	for i := range d.Regions {
		was := &d.Regions[i]
		now, ok := next.Region(was.Name)
		if !ok || now.Generation != was.Generation {
			continue
		}
		if !bytes.Equal(pci.AppendObject(nil, was.fields), pci.AppendObject(nil, now.fields)) {
			names = append(names, was.Name)
		}
	}
	return names
}

// CheckRecovery is [Document.CheckSuccessor] for the only region of a federation, which continues from the disk of one
// surviving voter. In next, the region must have new keys, and the document's version as its generation.
func (d *Document) CheckRecovery(next *Document) error {
	if len(d.Regions) != 1 || len(next.Regions) != 1 {
		return fmt.Errorf("a region can be recovered like this only if the federation has no other region, " +
			"because others would have signed its earlier ledger")
	}

	was := &d.Regions[0]
	region := next.Regions[0]
	if region.Generation != next.Version {
		return fmt.Errorf("region %q has generation %d: a ledger that begins with version %d must have that generation",
			was.Name, region.Generation, next.Version)
	}
	if region.LogKey == was.LogKey || region.CosignKey == was.CosignKey {
		return fmt.Errorf("region %q keeps a key of the previous generation: it needs new keys", was.Name)
	}
	if region.Keeps != (LedgerPrefix{}) {
		return fmt.Errorf("region %q has keeps, which is only for regions that others readmit", was.Name)
	}
	if len(region.FormerLogKeys) > 0 {
		return fmt.Errorf("region %q begins a generation: it has no former_log_keys yet", was.Name)
	}

	// Undo the recovery in a copy of the region. What remains must be an ordinary amendment.
	region.Generation = was.Generation
	region.Keeps = was.Keeps
	region.LogKey = was.LogKey
	region.CosignKey = was.CosignKey
	region.FormerLogKeys = was.FormerLogKeys
	return d.CheckSuccessor(&Document{
		Version:      next.Version,
		Previous:     next.Previous,
		Name:         next.Name,
		Constitution: next.Constitution,
		Regions:      []Region{region},
		LastRemoval:  next.LastRemoval,
	})
}

// CheckRelated refuses a document that cannot be an earlier or later version of this one: one of another federation,
// one with contradicting keys of the region, or a different one of the same version.
func (d *Document) CheckRelated(other *Document, region string) error {
	ours, ok1 := d.Region(region)
	theirs, ok2 := other.Region(region)
	earlier := ours
	later := theirs
	version := d.Version
	if other.Version < d.Version {
		earlier = theirs
		later = ours
		version = other.Version
	}

	switch {
	case other.Name != d.Name:
		return fmt.Errorf("it belongs to federation %q, but this node's own document belongs to %q", other.Name, d.Name)
	case !ok1 || !ok2:
		return fmt.Errorf("one of the two documents has no region %q", region)
	case theirs.Generation == ours.Generation && !later.hadKeysOf(earlier, version):
		return fmt.Errorf("it has other keys for region %q than this node's own document", region)
	case other.Version == d.Version && other.Digest() != d.Digest():
		return fmt.Errorf("version %d has digest %x there, but this node's own document of that version has digest %x",
			d.Version, other.Digest(), d.Digest())
	}

	return nil
}

// hadKeysOf reports whether the region still has the keys of an earlier version, or has replaced them since.
func (r *Region) hadKeysOf(earlier *Region, version int64) bool {
	return r.LogKeyAt(version) == earlier.LogKey && (r.LogKey != earlier.LogKey || r.CosignKey == earlier.CosignKey)
}
