// Package federation defines the federation document, which lists the regions with their keys and initial voters, and
// contains the constitution. It is a verifier's only root of trust.
//
// [Parse] returns a [Document]. Parsing is strict, each document has one canonical form, and [Document.Digest]
// identifies it. Each version references its predecessor: [Document.Next] drafts the next version, and
// [Document.CheckSuccessor] validates it. [Quorum] is the number of regions that must sign a certificate.
//
// The package does no I/O and stores no private keys. It does not decide whether to trust a new version; see
// [github.com/bizra/bizra/protocol/certificate.Client].
package federation

import (
	"bytes"
	"encoding/base32"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/pci"
)

// Federation document limits.
const (
	DocumentBytesMax = 1 << 20
	RegionsMax       = 149 // a note holds at most 100 signatures, and a certificate requires a quorum
	OperatorsMax     = 16  // per region
	FormerKeysMax    = 64  // per region and generation
	AddressesMax     = 8   // per voter
	AddressBytesMax  = 256
	documentDepthMax = 9 // one more than a constitution's
	documentDomain   = "bizra-federation-v1:"
	documentFormat   = 1
	keyHexBytes      = 64
)

const generationRuleFormat = "must be the federation document version at which the region's ledger started, " +
	"or omitted if that is the first version"

const (
	nameBytesMax      = 63
	voterNameBytesMax = 80
	nameRuleFormat    = "the name must match [a-z0-9.-]{1,%d}"
)

// IsName reports whether text is a valid federation or region name: [a-z0-9.-]{1,63}.
func IsName(text string) bool { return matchesAlphabet(text, nameBytesMax, nameAlphabet) }

// Key is an Ed25519 public key.
type Key [32]byte

// String returns the key as 64 lowercase hexadecimal digits.
func (k Key) String() string { return hex.EncodeToString(k[:]) }

// NameSuffix returns a hyphen and the first five bytes of the key in base32. It distinguishes the IDs of an agent's
// running copies, as in pods-x7k2m4ab.
func (k Key) NameSuffix() string {
	return "-" + base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").EncodeToString(k[:5])
}

// Compare orders keys by their bytes.
func (k Key) Compare(other Key) int { return bytes.Compare(k[:], other[:]) }

// ParseKey parses a key from 64 lowercase hexadecimal digits.
func ParseKey(text string) (Key, error) {
	var k Key
	if !pci.DecodeHex(k[:], text) {
		return Key{}, fmt.Errorf("a public key must be %d lowercase hexadecimal digits", keyHexBytes)
	}
	return k, nil
}

// Voter is one of a region's initial voters. Later membership changes are recorded in the region's ledger, not in the
// federation document.
type Voter struct {
	Name      string   // unique in the document, such as "a-1"
	NodeKey   Key      // public key of its libp2p identity
	Addresses []string // multiaddrs without /p2p; may be empty if the other nodes get an address with --join
}

// Region is a member of the federation: a Raft cluster with a ledger.
type Region struct {
	Name string
	// Generation is 0 for a region in the federation's first version. Otherwise, it is the document version in which
	// the region joined, was replaced, or received new keys after losing its disks. Each generation has its own keys
	// and origin line.
	Generation int64
	// Keeps is the prefix of the region's previous ledger that this generation started with. It is zero if the region
	// started a new ledger.
	Keeps     LedgerPrefix
	LogKey    Key // signs its checkpoints
	CosignKey Key // signs its cosignatures
	// FormerLogKeys lists this generation's previous log keys, oldest first. See [Region.LogKeyAt].
	FormerLogKeys []FormerKey
	Operators     []Key // sorted
	// Logins lists the operators' initial logins. Like Voters, it only seeds the state at the region's first entry.
	Logins []Login
	// OperatorsNeeded is the number of operators who must sign a change to the document or the voters; 0 means one. See
	// [Document.CheckOperators].
	OperatorsNeeded int64
	RecoveryKey     Key // can sign such changes on its own, but nothing else; zero if unset
	Voters          []Voter
	Market          *market.Rules // nil if there is no market, in which case transitions may not use resources
	// SingleOwner means that all agents act for one person, as in a workstation's own region, and share their memories.
	SingleOwner bool
}

// Login is the key with which an operator connects to the region.
type Login struct {
	Operator Key
	Key      Key
}

// LedgerPrefix identifies the first entries of a ledger.
type LedgerPrefix struct {
	Entries int64
	Root    [32]byte // RFC 6962 Merkle root of the entries
}

// FormerKey is a key that a region has replaced.
type FormerKey struct {
	Key   Key
	Until int64 // last version of the document with this key
}

// Document is a federation document. A Document returned by [Parse] must not be modified.
type Document struct {
	Version      int64    // from 1
	Previous     [32]byte // digest of the previous version; zero for the first one
	Name         string
	Constitution constitution.Constitution
	Regions      []Region        // sorted by name
	LastRemoval  int64           // the last version that removed a region; 0 if none did. See [Document.KeysSince]
	LastRestart  int64           // the last version that did so without a quorum; 0 if none did
	hashJSON     []byte          // the constitution's hash; nil unless the document is from [ParseHeader]
	cache        *canonicalCache // nil unless the document was parsed
}

// canonicalCache holds the canonical encoding and the hashes of a parsed document, which are needed often.
type canonicalCache struct {
	owner     *Document // the cache is valid only for this document, because a copy may be changed
	canonical []byte
	digest    [32]byte

	constitution []byte // in canonical form
	thresholds   pci.Thresholds
}

// Quorum returns how many of n regions must sign a certificate: floor(2n/3)+1.
func Quorum(n int) int { return 2*n/3 + 1 }

// FaultsTolerated returns how many of n regions can be faulty or Byzantine while certificates are still issued and
// never conflict: floor((n-1)/3).
func FaultsTolerated(n int) int { return (n - 1) / 3 }

// Region returns the named region and reports whether it exists.
func (d *Document) Region(name string) (*Region, bool) {
	for i := range d.Regions {
		if d.Regions[i].Name == name {
			return &d.Regions[i], true
		}
	}
	return nil, false
}

// SameLedger reports whether a region has the same ledger under both federation documents: both list it with the same
// generation, so it was neither replaced nor recovered in between.
func (d *Document) SameLedger(other *Document, region string) bool {
	x, ok1 := d.Region(region)
	y, ok2 := other.Region(region)
	return ok1 && ok2 && x.Generation == y.Generation
}

// SameLogKey reports whether both federation documents list a region with the same log key. Names alone do not identify
// a region: every `bizra dev` uses the same ones.
func (d *Document) SameLogKey(other *Document, region string) bool {
	x, ok1 := d.Region(region)
	y, ok2 := other.Region(region)
	return ok1 && ok2 && x.LogKey == y.LogKey
}

// SameLedgers reports whether both documents list the same regions with the same ledgers.
func (d *Document) SameLedgers(other *Document) bool {
	differs := func(r Region) bool { return !d.SameLedger(other, r.Name) }
	return len(d.Regions) == len(other.Regions) && !slices.ContainsFunc(d.Regions, differs)
}

// RegionNames returns the names of the regions.
func (d *Document) RegionNames() (names []string) {
	for i := range d.Regions {
		names = append(names, d.Regions[i].Name)
	}
	return names
}

// OriginLine returns the origin line, which identifies a region's ledger in signed messages: <federation>/<region>, or
// <federation>/<region>/<generation> if the region joined later or was recovered. The generation is the version of the
// federation document in which that happened.
func (d *Document) OriginLine(region string) string {
	origin := d.Name + "/" + region
	if r, ok := d.Region(region); ok && r.Generation > 0 {
		origin += "/" + strconv.FormatInt(r.Generation, 10)
	}
	return origin
}

// IsRecoveryKey reports whether the key is the region's recovery key.
func (r *Region) IsRecoveryKey(key Key) bool { return key == r.RecoveryKey && key != Key{} }

// LogKeyAt returns the key that the region used to sign checkpoints under the given version of the federation document.
// The version must not predate the region's current generation, which began when it last joined or was recovered.
func (r *Region) LogKeyAt(version int64) Key {
	for _, f := range r.FormerLogKeys {
		if version <= f.Until {
			return f.Key
		}
	}
	return r.LogKey
}

// KeysSince returns the version of the federation document that introduced the region's current log and cosign keys, or
// 0 if they are unchanged since the first version.
func (r *Region) KeysSince() int64 {
	if n := len(r.FormerLogKeys); n > 0 {
		return r.FormerLogKeys[n-1].Until + 1
	}

	// The keys are those with which the region joined or was recovered.
	return r.Generation
}

// Keys returns the keys that sign for the region or its operators.
func (r *Region) Keys() []Key {
	keys := append([]Key{r.LogKey, r.CosignKey}, r.Operators...)
	if r.RecoveryKey != (Key{}) {
		keys = append(keys, r.RecoveryKey)
	}
	return keys
}

// IsOperator reports whether key belongs to one of the region's operators.
func (r *Region) IsOperator(key Key) bool { return slices.Contains(r.Operators, key) }

// Digest returns the federation document's digest: BLAKE3-256("bizra-federation-v1:" ‖ [Header]).
func (d *Document) Digest() [32]byte {
	if d.hasOwnCache() {
		return d.cache.digest
	}
	header, _ := Header(d.Canonical())
	return DigestOfHeader(header)
}

// Thresholds is like [constitution.Constitution.PCI], but encodes and hashes the constitution of a parsed document only
// once.
func (d *Document) Thresholds() pci.Thresholds {
	if d.hasOwnCache() {
		return d.cache.thresholds
	}
	return d.Constitution.PCI()
}

// PolicyHash returns the hash of the constitution; see [Document.Thresholds].
func (d *Document) PolicyHash() string { return d.Thresholds().PolicyHash }

// CanonicalConstitution returns the constitution as canonical JSON. The caller must not modify the result.
func (d *Document) CanonicalConstitution() []byte {
	if d.hasOwnCache() {
		return d.cache.constitution
	}
	return d.Constitution.Canonical()
}

// hasOwnCache reports whether the document itself was parsed. A copy of it shares the cache pointer, but may have been
// modified.
func (d *Document) hasOwnCache() bool { return d.cache != nil && d.cache.owner == d }

// Canonical returns the federation document as canonical JSON, as defined by package pci. The caller must not modify
// the result.
func (d *Document) Canonical() []byte {
	if d.hasOwnCache() {
		return d.cache.canonical
	}
	constitutionJSON := d.hashJSON
	if constitutionJSON == nil {
		constitutionJSON = d.Constitution.Canonical()
	}
	return pci.AppendObject(nil, func(m *pci.Fields) { d.fields(m, &constitutionJSON) })
}

// fields reads or writes the federation document's JSON fields in canonical order. An optional field is written if it
// is set, and read if it is present. The constitution passes through as raw canonical JSON, which the caller encodes or
// decodes.
func (d *Document) fields(fields *pci.Fields, constitutionJSON *[]byte) {
	fields.Raw("constitution", constitutionJSON)

	format := int64(documentFormat)
	fields.Int("format", &format)
	if format != documentFormat {
		fields.Failf("unsupported federation document format %d (this binary supports format %d); "+
			"a newer version of bizra may be able to read it", format, documentFormat)
	}

	if d.LastRemoval != 0 || fields.Has("last_removal") {
		fields.Int("last_removal", &d.LastRemoval)
		if d.LastRemoval < 2 {
			fields.Failf("last_removal must be at least 2, or omitted if no region has ever been removed")
		}
	}

	if d.LastRestart != 0 || fields.Has("last_restart") {
		fields.Int("last_restart", &d.LastRestart)
		if d.LastRestart < 2 {
			fields.Failf("last_restart must be at least 2, or omitted if the federation has never been restarted")
		}
	}

	fields.Text("name", &d.Name, nameBytesMax)
	if d.Previous != ([32]byte{}) || fields.Has("previous") {
		fields.Hex("previous", d.Previous[:])
	}

	pci.List(fields, "regions", &d.Regions, RegionsMax, (*Region).fields)
	fields.Int("version", &d.Version)
}

// HasCanonicalForm reports whether d is the result of calling [Parse] on the given canonical encoding.
func (d *Document) HasCanonicalForm(canonical []byte) bool {
	return d.hasOwnCache() && bytes.Equal(d.cache.canonical, canonical)
}

// historyFields reads or writes the optional JSON fields about a region's past: its former log keys, its generation
// (the document version in which it joined or was recovered), and the prefix of its earlier ledger that it keeps. Each
// is written if it is set, and read if it is present.
func (r *Region) historyFields(m *pci.Fields) {
	if len(r.FormerLogKeys) > 0 || m.Has("former_log_keys") {
		pci.List(m, "former_log_keys", &r.FormerLogKeys, FormerKeysMax, (*FormerKey).fields)
		if len(r.FormerLogKeys) == 0 && m.IsOpen() { // otherwise, encoding the document again drops it
			m.Failf("former_log_keys must be omitted if empty")
		}
	}
	if r.Generation > 0 || m.Has("generation") {
		m.Int("generation", &r.Generation)
		if r.Generation < 2 {
			m.Failf("generation %d: "+generationRuleFormat, r.Generation)
		}
	}

	if r.Keeps != (LedgerPrefix{}) || m.Has("keeps") {
		m.Object("keeps", func(m *pci.Fields) {
			m.Int("entries", &r.Keeps.Entries)
			m.Hex("root", r.Keeps.Root[:])
		})
		if r.Keeps.Entries < 1 || r.Generation == 0 {
			m.Failf("keeps must include at least one entry from an earlier generation")
		}
	}
}

// fields reads or writes the region's JSON fields in canonical order. An optional field is written if it is set, and
// read if it is present.
func (r *Region) fields(fields *pci.Fields) {
	fields.Hex("cosign_key", r.CosignKey[:])
	r.historyFields(fields)
	fields.Hex("log_key", r.LogKey[:])

	forNodes := !fields.IsOpen() // a verifier of bundles reads neither logins, nor markets, nor voters
	if len(r.Logins) > 0 || (forNodes && fields.Has("logins")) {
		pci.List(fields, "logins", &r.Logins, OperatorsMax, (*Login).fields)
		if len(r.Logins) == 0 {
			fields.Failf("logins must be omitted if empty")
		}
	}

	if forNodes {
		pci.Optional(fields, "market", &r.Market, marketFields)
	}
	fields.Text("name", &r.Name, nameBytesMax)
	keyFields(fields, "operators", &r.Operators, OperatorsMax)
	if r.OperatorsNeeded > 1 || fields.Has("operators_needed") {
		fields.Int("operators_needed", &r.OperatorsNeeded)
		if r.OperatorsNeeded < 2 {
			fields.Failf("operators_needed must be at least 2, or omitted if one operator is enough")
		}
	}

	if r.RecoveryKey != (Key{}) || fields.Has("recovery_key") {
		fields.Hex("recovery_key", r.RecoveryKey[:])
	}

	if r.SingleOwner || fields.Has("single_owner") {
		fields.Bool("single_owner", &r.SingleOwner)
		if !r.SingleOwner {
			fields.Failf("single_owner must be omitted if false")
		}
	}

	if forNodes {
		pci.List(fields, "voters", &r.Voters, VotersMax, (*Voter).fields)
	}
}

// keyFields reads or writes the named JSON field, an array of at most countMax keys in hexadecimal.
func keyFields(m *pci.Fields, name string, keys *[]Key, countMax int) {
	var hexKeys []string
	for _, k := range *keys {
		hexKeys = append(hexKeys, k.String())
	}

	m.Texts(name, &hexKeys, countMax, keyHexBytes)
	if len(*keys) > 0 {
		return // m is writing, so there is nothing to parse
	}

	for _, text := range hexKeys {
		k, err := ParseKey(text)
		if err != nil {
			m.Failf("%s: %v", name, err)
		}
		*keys = append(*keys, k)
	}
}

// fields reads or writes the login's JSON fields in canonical order.
func (l *Login) fields(m *pci.Fields) {
	m.Hex("key", l.Key[:])
	m.Hex("operator", l.Operator[:])
}

// fields reads or writes the former key's JSON fields in canonical order.
func (f *FormerKey) fields(m *pci.Fields) {
	m.Hex("key", f.Key[:])
	m.Int("until", &f.Until)
}

// fields reads or writes the voter's JSON fields in canonical order.
func (v *Voter) fields(m *pci.Fields) {
	if m.Has("addresses") {
		v.Addresses = []string{} // the replicated state would encode a nil slice differently
	}
	m.Texts("addresses", &v.Addresses, AddressesMax, AddressBytesMax)
	m.Hex("key", v.NodeKey[:])
	m.Text("name", &v.Name, voterNameBytesMax)
}

// Parse parses a federation document and validates it as [Document.Check] does. It accepts any JSON whitespace and
// field order. The digest is always computed over the canonical form.
func Parse(data []byte) (*Document, error) {
	v, err := pci.Parse(data, pci.Limits{BytesMax: DocumentBytesMax, DepthMax: documentDepthMax})
	if err != nil {
		return nil, fmt.Errorf("federation document: %w", err)
	}

	d := &Document{}
	var constitutionJSON []byte
	o := pci.ReadObject(v)
	o.Read(func(m *pci.Fields) { d.fields(m, &constitutionJSON) })
	if err := o.Done(); err != nil {
		return nil, fmt.Errorf("federation document: %w", err)
	}

	c, err := constitution.ParseCanonical(constitutionJSON)
	if err != nil {
		return nil, fmt.Errorf("federation document: %w", err)
	}

	d.Constitution = *c
	if err := d.checkExceptConstitution(); err != nil {
		return nil, err
	}

	d.fillCache(constitutionJSON)
	return d, nil
}

// fillCache computes the encodings and hashes of a document that will not change anymore.
func (d *Document) fillCache(constitutionJSON []byte) {
	canonical := slices.Clip(d.Canonical())
	d.cache = &canonicalCache{
		owner:        d,
		canonical:    canonical,
		digest:       DigestOf(canonical),
		constitution: slices.Clip(constitutionJSON),
		thresholds:   d.Constitution.PCI(),
	}
}

// PreviousOf returns [Document.Previous] of a document that was validated earlier and is not the first version. It is
// much faster than [Parse], which also validates every rule of the constitution.
func PreviousOf(data []byte) (previous [32]byte, err error) {
	v, err := pci.Parse(data, pci.Limits{BytesMax: DocumentBytesMax, DepthMax: documentDepthMax})
	if err != nil {
		return previous, fmt.Errorf("federation document: %w", err)
	}

	if !pci.DecodeHex(previous[:], v.At("previous").String()) {
		return previous, errors.New("federation document: previous is not a digest")
	}
	return previous, nil
}

// VotersMax is the maximum number of voters in a region.
const VotersMax = 5

// Check validates the federation document. The error identifies the region and the violated rule. The rules include:
//   - There are 1 to [RegionsMax] regions with distinct names, sorted by name.
//   - Each region has 1, 3 or 5 bootstrap voters.
//   - No key appears twice, because each key must have only one role.
func (d *Document) Check() error {
	if _, err := constitution.ParseCanonical(d.Constitution.Canonical()); err != nil {
		return fmt.Errorf("federation document: %w", err)
	}
	return d.checkExceptConstitution()
}

// checkExceptConstitution is [Document.Check] for everything but the constitution: the version and its link to the
// previous one, the name, and each region.
func (d *Document) checkExceptConstitution() error {
	if d.Version < 1 || d.Version > exactIntegerMax {
		return fmt.Errorf("federation document: invalid version %d: must be from 1 to %d",
			d.Version, int64(exactIntegerMax))
	}
	hasPrevious := d.Previous != [32]byte{}
	if hasPrevious != (d.Version > 1) {
		return fmt.Errorf("federation document: version %d: every version after the first must set previous to the "+
			"digest of the preceding version; `bizra federation propose` does this for you",
			d.Version)
	}
	if d.LastRemoval > d.Version {
		return fmt.Errorf("federation document: last_removal is %d, which is later than its own version %d",
			d.LastRemoval, d.Version)
	}
	if d.LastRestart > d.LastRemoval {
		return fmt.Errorf("federation document: last_restart is %d, which is later than last_removal", d.LastRestart)
	}
	if !IsName(d.Name) {
		return fmt.Errorf("federation document: name %q: "+nameRuleFormat, d.Name, nameBytesMax)
	}
	if len(d.Regions) == 0 || len(d.Regions) > RegionsMax {
		return fmt.Errorf("federation document: has %d regions, but must have 1 to %d", len(d.Regions), RegionsMax)
	}

	keyRoles := map[Key]string{}
	var voterNames map[string]bool // stays nil for a header, whose voters are not read
	if d.hashJSON == nil {
		voterNames = map[string]bool{}
	}
	for i := range d.Regions {
		r := &d.Regions[i]
		if i > 0 && d.Regions[i-1].Name >= r.Name {
			return fmt.Errorf("federation document: regions must be sorted by name without duplicates: "+
				"%q comes after %q",
				r.Name, d.Regions[i-1].Name)
		}
		if err := r.validate(d.Version, keyRoles, voterNames); err != nil {
			return fmt.Errorf("federation document: region %q: %w", r.Name, err)
		}
	}

	return nil
}

// validate checks one region of a federation document with the given version. keyRoles and voterNames hold the keys and
// voter names that the document has used so far, which must not repeat. validate adds the region's own to both.
func (r *Region) validate(version int64, keyRoles map[Key]string, voterNames map[string]bool) error {
	if !IsName(r.Name) {
		return fmt.Errorf(nameRuleFormat, nameBytesMax)
	}

	claim := func(k Key, role string) error {
		role += " of " + r.Name
		if k == (Key{}) {
			return fmt.Errorf("%s: the key is empty", role)
		}
		if otherRole, isDuplicate := keyRoles[k]; isDuplicate {
			return fmt.Errorf("key %v is both %s and %s: a key can have only one role", k, otherRole, role)
		}
		keyRoles[k] = role
		return nil
	}

	// The generation is the version in which the region joined or was recovered, and 0 for the first version.
	if r.Generation < 0 || r.Generation == 1 || r.Generation > version {
		return fmt.Errorf("generation %d: "+generationRuleFormat, r.Generation)
	}

	if err := r.checkSigningKeys(version, claim); err != nil {
		return err
	}
	if err := r.checkOperatorKeys(claim); err != nil {
		return err
	}
	if err := r.checkLogins(claim); err != nil {
		return err
	}
	if err := r.checkVoters(voterNames, claim); err != nil {
		return err
	}
	return validateMarket(r.Market)
}

// claimKeyFunc assigns a role to a key. It returns an error if the key is zero or already has a role in the document.
type claimKeyFunc func(key Key, role string) error

// checkSigningKeys passes the region's log key, cosign key and former log keys to claim, which rejects a key that has
// another role. It checks that the former keys were retired in order, after the region last joined or was recovered
// (Generation), and before the given version of the federation document.
func (r *Region) checkSigningKeys(version int64, claim claimKeyFunc) error {
	if err := claim(r.LogKey, "log_key"); err != nil {
		return err
	}
	if err := claim(r.CosignKey, "cosign_key"); err != nil {
		return err
	}

	since := max(r.Generation, 1)
	for _, f := range r.FormerLogKeys {
		if err := claim(f.Key, "former log key"); err != nil {
			return err
		}
		if f.Until < since || f.Until >= version {
			return fmt.Errorf("a former log key is valid until version %d, but that version must be from %d to %d",
				f.Until, since, version-1)
		}
		since = f.Until + 1
	}

	if len(r.FormerLogKeys) > FormerKeysMax {
		return fmt.Errorf("%d former log keys exceeds the limit of %d", len(r.FormerLogKeys), FormerKeysMax)
	}
	return nil
}

// checkOperatorKeys passes the region's operator keys and recovery key to claim, which rejects a key that has another
// role. It checks that the operators are sorted and within the limit, and that there are at least as many as must sign
// a change (OperatorsNeeded).
func (r *Region) checkOperatorKeys(claim claimKeyFunc) error {
	if len(r.Operators) == 0 || len(r.Operators) > OperatorsMax {
		return fmt.Errorf("has %d operators, but must have 1 to %d", len(r.Operators), OperatorsMax)
	}

	for i, k := range r.Operators {
		if i > 0 && r.Operators[i-1].Compare(k) >= 0 {
			return fmt.Errorf("operators must be sorted without duplicates")
		}
		if err := claim(k, "operator"); err != nil {
			return err
		}
	}

	if r.OperatorsNeeded < 0 || int(r.OperatorsNeeded) > len(r.Operators) {
		return fmt.Errorf("operators_needed is %d, but the number of operators is %d",
			r.OperatorsNeeded, len(r.Operators))
	}
	if r.RecoveryKey != (Key{}) {
		if err := claim(r.RecoveryKey, "recovery_key"); err != nil {
			return err
		}
	}

	return nil
}

// checkLogins checks the keys with which the region's operators connect to it. No operator may have more than one, and
// claim rejects a key that has another role. It allows the login of a former operator, because later versions of the
// federation document keep the list. Such a login grants nothing.
func (r *Region) checkLogins(claim claimKeyFunc) error {
	if len(r.Logins) > OperatorsMax {
		return fmt.Errorf("%d logins exceeds the limit of %d", len(r.Logins), OperatorsMax)
	}

	for i, login := range r.Logins {
		if slices.ContainsFunc(r.Logins[:i], func(other Login) bool { return other.Operator == login.Operator }) {
			return fmt.Errorf("operator %v has two logins: add more with `bizra invite operator`",
				login.Operator)
		}
		if login.Operator == (Key{}) {
			return fmt.Errorf("login %v does not belong to an operator", login.Key)
		}
		if err := claim(login.Key, "login"); err != nil {
			return err
		}
	}

	return nil
}

// checkVoters validates the region's 1, 3 or 5 bootstrap voters. It passes their keys to claim, which rejects a key
// that has another role, and adds their names to voterNames.
func (r *Region) checkVoters(voterNames map[string]bool, claim claimKeyFunc) error {
	if n := len(r.Voters); voterNames != nil && n != 1 && n != 3 && n != 5 {
		return fmt.Errorf("has %d voters, but a region must be created with 1, 3 or 5", n)
	}

	for _, v := range r.Voters {
		if err := v.validate(voterNames); err != nil {
			return err
		}
		if err := claim(v.NodeKey, "voter "+v.Name); err != nil {
			return err
		}
	}

	return nil
}

// validate checks the voter's name and addresses. The name must not be in voterNames yet, and is added to it.
func (v *Voter) validate(voterNames map[string]bool) error {
	if !matchesAlphabet(v.Name, voterNameBytesMax, nameAlphabet) {
		return fmt.Errorf("voter %q: "+nameRuleFormat, v.Name, voterNameBytesMax)
	}
	if voterNames[v.Name] {
		return fmt.Errorf("voter %q: duplicate name", v.Name)
	}
	voterNames[v.Name] = true
	return CheckAddresses(v.Addresses)
}
