package federation

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/bizra/bizra/pci"
)

// Next returns a copy of the federation document d as its next version, linked to d by its digest. The caller may
// modify the copy.
func (d *Document) Next() *Document {
	next := &Document{
		Version:      d.Version + 1,
		Previous:     d.Digest(),
		Name:         d.Name,
		Constitution: d.Constitution,
		Regions:      slices.Clone(d.Regions),
		LastRemoval:  d.LastRemoval,
		LastRestart:  d.LastRestart,
		hashJSON:     d.hashJSON,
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

// SetKeys assigns new keys to a region, which continues its existing ledger. It records the old log key, so that
// earlier checkpoints can still be verified. d must be the result of [Document.Next].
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

// KeysSince returns the first version of the federation document that had the same regions and signing keys as this
// one: the last that removed a region, or in which a region joined or got new keys. A quorum under any version since
// then is also a quorum under this one.
func (d *Document) KeysSince() int64 {
	since := max(d.LastRemoval, 1)
	for i := range d.Regions {
		since = max(since, d.Regions[i].KeysSince())
	}
	return since
}

// CheckSuccessor checks that next is a valid successor to the federation document d. It must be the next version of the
// same federation. It may change the constitution, and each region's operators, voter addresses and market parameters.
// In addition, it may do one of the following to a single region: add it, remove it, replace its keys, or start its
// next generation, in which it is replaced or rejoins after a recovery. A generation's number is the version that
// starts it.
func (d *Document) CheckSuccessor(next *Document) error {
	switch {
	case next.Name != d.Name:
		return fmt.Errorf("it belongs to federation %q, but the active federation document belongs to %q",
			next.Name, d.Name)
	case next.Version != d.Version+1:
		return fmt.Errorf("it has version %d, but version %d is active, so the next one must be %d",
			next.Version, d.Version, d.Version+1)
	case next.Previous != d.Digest():
		return fmt.Errorf("it follows the federation document with digest %x, but the active one has digest %x: "+
			"amend the active document",
			next.Previous, d.Digest())
	// Verifiers learn of a restart from this field, so no later version may drop it.
	case next.LastRestart != d.LastRestart:
		return fmt.Errorf("last_restart is %d, but must stay %d: only a restart changes it",
			next.LastRestart, d.LastRestart)
	}

	// renewed lists the regions that join, start a new generation or get new keys.
	var renewed, removed []string
	for i := range next.Regions {
		region := &next.Regions[i]
		prev, ok := d.Region(region.Name)
		if !ok || region.Generation == next.Version {
			renewed = append(renewed, region.Name)
			if err := region.checkNewGeneration(prev, next.Version); err != nil {
				return err
			}
			continue
		}

		if region.LogKey != prev.LogKey || region.CosignKey != prev.CosignKey {
			renewed = append(renewed, region.Name)
		}
		if err := prev.checkContinuation(region, d.Version); err != nil {
			return fmt.Errorf("region %q: %w", prev.Name, err)
		}
		isMultiRegion := len(d.Regions) > 1
		if err := prev.checkMarketChange(region, isMultiRegion); err != nil {
			return fmt.Errorf("region %q: %w", prev.Name, err)
		}
	}

	for i := range d.Regions {
		if _, ok := next.Region(d.Regions[i].Name); !ok {
			removed = append(removed, d.Regions[i].Name)
		}
	}

	// New keys count like a new region toward this limit, because the other regions cannot know who holds them.
	if len(renewed)+len(removed) > 1 {
		return fmt.Errorf("it adds, replaces or rekeys regions %q and removes %q: "+
			"each version can make such a change to only one region", renewed, removed)
	}

	// A removed region leaves no other trace in the document, and KeysSince must know when the set of regions last
	// changed.
	lastRemoval := d.LastRemoval
	if len(removed) > 0 {
		lastRemoval = next.Version
	}
	if next.LastRemoval != lastRemoval {
		return fmt.Errorf("last_removal is %d, but must be %d, the last version that removed a region",
			next.LastRemoval, lastRemoval)
	}
	return nil
}

// checkNewGeneration validates a region that joins, is replaced or rejoins after a recovery in the given version of the
// federation document. That version becomes its generation. prev is the region as it was before, or nil if it is
// joining. The region needs new keys, and can keep a prefix of its ledger (Keeps) only if prev exists.
func (r *Region) checkNewGeneration(prev *Region, version int64) error {
	if r.Generation != version {
		return fmt.Errorf("region %q is new, so its generation must be %d, the version of the federation document",
			r.Name, version)
	}
	if prev != nil && (r.LogKey == prev.LogKey || r.CosignKey == prev.CosignKey) {
		return fmt.Errorf("region %q starts a new generation with a key from the previous one: new keys are required",
			r.Name)
	}
	if r.Keeps == (LedgerPrefix{}) {
		return nil
	}

	if prev == nil {
		return fmt.Errorf("region %q is new, so it cannot keep entries of an earlier ledger", r.Name)
	}

	// The region continues its ledger, so owners still hold their credits and licenses in its compute market.
	const isMultiRegion = true // only other regions readmit one with kept entries
	if err := prev.checkMarketChange(r, isMultiRegion); err != nil {
		return fmt.Errorf("region %q: %w", r.Name, err)
	}
	return nil
}

// isSameVoter reports whether two voters have the same name and key. Their addresses may differ.
func isSameVoter(a, b Voter) bool { return a.Name == b.Name && a.NodeKey == b.NodeKey }

// checkContinuation validates the changes from r to next, for a region that stays in the same generation: it is neither
// replaced nor recovered. version is the version of the federation document that contains r. If the region replaces its
// keys, it must replace both the log key and the cosign key, and append the old log key to its former keys.
func (r *Region) checkContinuation(next *Region, version int64) error {
	wantFormerKeys := r.FormerLogKeys
	if next.LogKey != r.LogKey || next.CosignKey != r.CosignKey {
		wantFormerKeys = append(slices.Clone(wantFormerKeys), FormerKey{r.LogKey, version})
	}

	switch {
	case next.Generation != r.Generation:
		return fmt.Errorf("generation cannot be changed, except for a region that starts a new ledger")
	case (next.LogKey != r.LogKey) != (next.CosignKey != r.CosignKey):
		return fmt.Errorf("log_key and cosign_key can only be changed together")
	case !slices.Equal(next.FormerLogKeys, wantFormerKeys):
		return fmt.Errorf("former_log_keys must list the region's previous log keys; " +
			"`bizra federation propose --new-keys` adds them")
	case !slices.EqualFunc(next.Voters, r.Voters, isSameVoter):
		return fmt.Errorf("the initial voters cannot be changed: use `bizra region` to change voters through the " +
			"ledger")
	case next.Keeps != r.Keeps:
		return fmt.Errorf("keeps cannot be changed, except for a region that starts a new generation")
	}

	return nil
}

// checkMarketChange returns an error if the change from r to next could take away what owners hold in the region's
// compute market, by removing the market or, in a multi-region federation, by lowering its supply of credits.
func (r *Region) checkMarketChange(next *Region, isMultiRegion bool) error {
	switch {
	case r.Market == nil:
		return nil
	case next.Market == nil:
		return fmt.Errorf("the market cannot be removed, because owners hold credits and licenses in it")
	case isMultiRegion && next.Market.Supply < r.Market.Supply:
		return fmt.Errorf("market: supply_micro cannot be lowered in a multi-region federation, " +
			"because owners may hold the credits by the time the document takes effect")
	}
	return nil
}

// Readmitted returns the region that this version of the federation document readmits after a recovery, or nil. Such a
// region has this version as its generation, and keeps a prefix of its ledger. [Document.CheckSuccessor] allows at most
// one.
func (d *Document) Readmitted() *Region {
	for i := range d.Regions {
		if r := &d.Regions[i]; r.Generation == d.Version && r.Keeps.Entries > 0 {
			return r
		}
	}
	return nil
}

// ChangedRegions returns the regions that keep their ledger under the next federation document, but get different
// operators, addresses, keys or market rules. Each of them must approve that document itself.
func (d *Document) ChangedRegions(next *Document) []string {
	var names []string
	for i := range d.Regions {
		before := &d.Regions[i]
		after, ok := next.Region(before.Name)
		if !ok || after.Generation != before.Generation {
			continue
		}
		if !bytes.Equal(pci.AppendObject(nil, before.fields), pci.AppendObject(nil, after.fields)) {
			names = append(names, before.Name)
		}
	}
	return names
}

// CheckRecovery is like [Document.CheckSuccessor] but for a single-region federation that is recovering from the disk
// of one surviving voter. In next, the region must have new keys, and its generation, the version of the federation
// document at which it starts anew, must be that of next.
func (d *Document) CheckRecovery(next *Document) error {
	if len(d.Regions) != 1 || len(next.Regions) != 1 {
		return fmt.Errorf("a region can be recovered this way only if it is the federation's only region, " +
			"because other regions would have signed its earlier ledger")
	}

	prev := &d.Regions[0]
	region := next.Regions[0]
	if region.Generation != next.Version {
		return fmt.Errorf("region %q has generation %d: a ledger that starts at version %d must have that generation",
			prev.Name, region.Generation, next.Version)
	}
	if region.LogKey == prev.LogKey || region.CosignKey == prev.CosignKey {
		return fmt.Errorf("region %q reuses a key from the previous generation: new keys are required", prev.Name)
	}
	if region.Keeps != (LedgerPrefix{}) {
		return fmt.Errorf("region %q sets keeps, which is only valid when other regions readmit it", prev.Name)
	}
	if len(region.FormerLogKeys) > 0 {
		return fmt.Errorf("region %q starts a new generation, so it cannot have former_log_keys", prev.Name)
	}

	// Undo the recovery in a copy of the region. What remains must be an ordinary amendment.
	region.Generation = prev.Generation
	region.Keeps = prev.Keeps
	region.LogKey = prev.LogKey
	region.CosignKey = prev.CosignKey
	region.FormerLogKeys = prev.FormerLogKeys
	return d.CheckSuccessor(&Document{
		Version:      next.Version,
		Previous:     next.Previous,
		Name:         next.Name,
		Constitution: next.Constitution,
		Regions:      []Region{region},
		LastRemoval:  next.LastRemoval,
		LastRestart:  next.LastRestart,
	})
}

// Without returns the next version of the federation document, with which the remaining regions restart if too many are
// lost to form a quorum. It removes the named regions, records the restart, and changes nothing else. Its digest does
// not depend on the order of the names.
func (d *Document) Without(regions ...string) *Document {
	next := d.Next()
	next.LastRestart = next.Version
	for _, name := range regions {
		next.RemoveRegion(name)
	}
	return next
}

// CheckRelated returns an error if other cannot be an earlier or later version of the federation document d: if it
// belongs to a different federation, lists conflicting keys for the region, or is a different document with the same
// version.
func (d *Document) CheckRelated(other *Document, region string) error {
	ours, ok1 := d.Region(region)
	theirs, ok2 := other.Region(region)
	earlier := ours
	later := theirs
	earlierVersion := d.Version
	if other.Version < d.Version {
		earlier = theirs
		later = ours
		earlierVersion = other.Version
	}

	switch {
	case other.Name != d.Name:
		return fmt.Errorf("it belongs to federation %q, but this node's own document belongs to %q", other.Name, d.Name)
	case !ok1 || !ok2:
		return fmt.Errorf("one of the two documents has no region %q", region)
	// A region lists its former keys only since it last joined or was recovered, so keys can be compared only within
	// one such generation.
	case theirs.Generation == ours.Generation && !later.hadKeysOf(earlier, earlierVersion):
		return fmt.Errorf("its keys for region %q differ from those in this node's own federation document", region)
	case other.Version == d.Version && other.Digest() != d.Digest():
		return fmt.Errorf("version %d has digest %x there, but this node's own document of that version has digest %x",
			d.Version, other.Digest(), d.Digest())
	}

	return nil
}

// hadKeysOf reports whether r's key history agrees with earlier, which is the same region in version earlierVersion of
// the federation document. Either r still has the same log key and cosign key, or it lists that log key as the former
// key for that version.
func (r *Region) hadKeysOf(earlier *Region, earlierVersion int64) bool {
	return r.LogKeyAt(earlierVersion) == earlier.LogKey &&
		(r.LogKey != earlier.LogKey || r.CosignKey == earlier.CosignKey)
}
