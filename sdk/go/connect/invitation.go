package connect

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/big"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/fxamacker/cbor/v2"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/internal/usertext"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
)

// InvitationPrefix is the prefix of every invitation code. Its digit is the format version.
const InvitationPrefix = "bz1"

// InvitationEnv is the environment variable that [ReadInvitation] uses.
const InvitationEnv = "BIZRA_INVITATION"

// Limits of an invitation.
const (
	invitationBytesMax = 8 << 10
	addressesMax       = 9 // three for each of three voters
	nameBytesMax       = 63
	codeBase           = 62 // only letters and digits, so that a double click selects a whole code
)

const checksumBytes = 4

// Errors returned by [ReadInvitation]. Test for them with [errors.Is].
var (
	ErrNoInvitation = errors.New(
		"an invitation is required: pass the code from `bizra invite`, or set " + InvitationEnv)
	ErrInvalidInvitation = errors.New(
		"the invitation is incomplete or mistyped: copy the entire code, starting with " + InvitationPrefix)
	ErrUnexpectedMultiaddr = errors.New("this is a multiaddr, not an invitation: pass the code from `bizra invite`")
)

// Invitation holds everything needed to join a region in any role: a secret key, voter addresses, and digests that
// identify the region. It is encoded as a single-line code with a checksum. Errors from this package never include the
// code.
//
// Role only selects the command that redeems the invitation. The ledger determines the invitee's permissions.
type Invitation struct {
	Role       grant.Role
	Federation string
	Region     string
	Secret     [32]byte // seed of the invitation key recorded in the ledger
	Addresses  []string // one or more multiaddrs with /p2p/ID; any node at one of them is contacted
	Document   [32]byte // federation document digest when the invitation was created
	History    [32]byte // voter history digest at that time; see package discover

	// Bootstrap marks the invitation printed by `bizra node --init`, which has no digests because there is no ledger
	// yet. The Helm chart's bootstrap invitation does have them: its region is already running, and the first
	// operator's keys are derived from its secret.
	Bootstrap bool
}

// encodedInvitation is an invitation in CBOR.
type encodedInvitation struct {
	_                         struct{} `cbor:",toarray"`
	Role                      grant.Role
	Federation, Region        string
	Secret, Document, History []byte // a zero digest is empty
	Addresses                 [][]byte
	Bootstrap                 bool
}

// ID returns the invitation's identifier, which is not secret.
func (inv *Invitation) ID() string { return fmt.Sprintf("%.8x", inv.Key().Public()) }

// Key returns the invitation's secret key.
func (inv *Invitation) Key() *pci.PrivateKey { return pci.NewKeyFromSeed(inv.Secret) }

// String returns the invitation code, which is secret. It includes the first nine valid addresses.
func (inv *Invitation) String() string {
	fields := encodedInvitation{
		Role:       inv.Role,
		Federation: inv.Federation,
		Region:     inv.Region,
		Secret:     inv.Secret[:],
		Document:   bytes.TrimRight(inv.Document[:], "\x00"),
		History:    bytes.TrimRight(inv.History[:], "\x00"),
		Addresses:  packAddresses(inv.Addresses),
		Bootstrap:  inv.Bootstrap,
	}

	body, _ := cbor.Marshal(fields) // it has only bytes and strings
	sum := sha256.Sum256(body)
	number := new(big.Int).SetBytes(append(body, sum[:checksumBytes]...)) // a CBOR array never begins with 0
	return InvitationPrefix + number.Text(codeBase)
}

// packAddresses encodes at most addressesMax multiaddrs in binary, and skips those that are invalid or lack a peer ID.
func packAddresses(texts []string) (packed [][]byte) {
	var previous *ma.Component
	for _, text := range texts {
		address, err := ma.NewMultiaddr(text)
		if err != nil || len(packed) == addressesMax {
			continue
		}

		transport, peerID := ma.SplitLast(address)
		if len(transport) == 0 || peerID.Code() != ma.P_P2P {
			continue
		}

		// A peer ID is most of an address, so omit it if it repeats the previous one.
		if peerID.Equal(previous) {
			address = transport
		}

		previous = peerID
		packed = append(packed, address.Bytes())
	}
	return packed
}

// unpackAddresses reverses [packAddresses], and skips invalid multiaddrs.
func unpackAddresses(packed [][]byte) (texts []string) {
	peerID := ""
	for _, data := range packed {
		address, err := ma.NewMultiaddrBytes(data)
		if err != nil {
			continue
		}

		if transport, last := ma.SplitLast(address); last.Code() == ma.P_P2P {
			peerID = last.String()
			address = transport
		}
		texts = append(texts, address.String()+peerID)
	}
	return texts
}

// IsInvitation reports whether a string looks like an invitation code. The code may still be invalid.
func IsInvitation(text string) bool {
	return strings.HasPrefix(strings.TrimSpace(text), InvitationPrefix)
}

// ParseInvitation parses the result of [Invitation.String] or returns [ErrInvalidInvitation]. It ignores white space,
// because email clients wrap long lines.
func ParseInvitation(text string) (*Invitation, error) {
	if len(text) > invitationBytesMax {
		return nil, ErrInvalidInvitation
	}

	text = strings.Join(strings.Fields(text), "")
	number, ok := new(big.Int).SetString(strings.TrimPrefix(text, InvitationPrefix), codeBase)
	if !ok {
		return nil, ErrInvalidInvitation
	}

	var fields encodedInvitation
	if _, err := cbor.UnmarshalFirst(number.Bytes(), &fields); err != nil {
		return nil, ErrInvalidInvitation
	}

	inv := &Invitation{
		Role:       fields.Role,
		Federation: fields.Federation,
		Region:     fields.Region,
		Addresses:  unpackAddresses(fields.Addresses),
		Bootstrap:  fields.Bootstrap,
	}
	copy(inv.Secret[:], fields.Secret)
	copy(inv.Document[:], fields.Document)
	copy(inv.History[:], fields.History)

	// Encoding the invitation again checks its prefix, its checksum and all lengths.
	if inv.String() != text || !inv.isComplete() {
		return nil, ErrInvalidInvitation
	}
	return inv, nil
}

// isComplete reports whether the invitation has a valid role, printable names and an address.
func (inv *Invitation) isComplete() bool {
	hasRole := slices.Contains(grant.KindInvitation.Roles(), inv.Role)
	return hasRole && isPrintableName(inv.Federation) && isPrintableName(inv.Region) && len(inv.Addresses) > 0
}

// isPrintableName reports whether a name is safe to print. Commands show it before they have verified anything.
func isPrintableName(name string) bool {
	isForbidden := func(r rune) bool { return r <= ' ' || r > '~' || r == '/' }
	return name != "" && len(name) <= nameBytesMax && !strings.ContainsFunc(name, isForbidden)
}

// ReadInvitation is like [ParseInvitation] but also accepts the path of a file containing the code. Given an empty
// string, it reads the code or path from [InvitationEnv], and returns [ErrNoInvitation] if there is none.
func ReadInvitation(codeOrFile string) (*Invitation, error) {
	text := cmp.Or(codeOrFile, os.Getenv(InvitationEnv))
	if text == "" {
		return nil, ErrNoInvitation
	}
	if IsInvitation(text) {
		return ParseInvitation(text)
	}
	if isMultiaddr(text) {
		return nil, ErrUnexpectedMultiaddr
	}

	path, err := userhome.ResolvePath(text)
	if err != nil {
		return nil, err
	}
	content, err := readInvitationFile(path)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		// The path stays out of the error, because it may be a code without its first characters.
		return nil, fmt.Errorf("an invitation must be a code that starts with %s, or a file that contains one: %w",
			InvitationPrefix, pathErr.Err)
	}

	switch {
	case IsInvitation(string(content)):
		return ParseInvitation(string(content))
	case isMultiaddr(string(content)):
		return nil, fmt.Errorf("%s: %w", text, ErrUnexpectedMultiaddr)
	default:
		return nil, fmt.Errorf("%s does not contain an invitation code, which starts with %s", text, InvitationPrefix)
	}
}

// isMultiaddr reports whether a text is the address of a node.
func isMultiaddr(text string) bool {
	_, err := p2p.ParseAddress(strings.TrimSpace(text))
	return err == nil
}

func readInvitationFile(path string) ([]byte, error) {
	file, err := os.Open(path) //nolint:gosec // the user has named it
	if err != nil {
		return nil, err
	}
	defer file.Close()

	return io.ReadAll(io.LimitReader(usertext.NewReader(file), invitationBytesMax+1))
}

// Command returns the command that accepts the invitation as its next argument, or "" for an agent invitation.
func (inv *Invitation) Command() string {
	switch {
	case inv.Bootstrap || inv.Role == grant.Reader || inv.Role == grant.Approver || inv.Role == grant.Operator:
		return "bizra login"
	case inv.Role == grant.ReadReplica || inv.Role == grant.Voter:
		return "bizra node --join"
	case inv.Role == grant.Workstation:
		return "bizra up --team"
	case inv.Role == grant.Region:
		return "bizra node --init REGION --join"
	default:
		return ""
	}
}

// CheckRole returns nil if the invitation has one of the given roles. Otherwise the error explains where to use it.
func (inv *Invitation) CheckRole(roles ...grant.Role) error {
	switch {
	case slices.Contains(roles, inv.Role):
		return nil
	case inv.Command() == "":
		return fmt.Errorf("this invitation is for the %s role: set it as %s in the agent's environment",
			inv.Role, InvitationEnv)
	default:
		return fmt.Errorf("this invitation is for the %s role: use it with `%s %s…`",
			inv.Role, inv.Command(), InvitationPrefix)
	}
}

// Fingerprint returns a human-readable 80-bit fingerprint, such as 7KQ2-M9XD-4TPA-W3HF. It is independent of key order,
// so every key except the invitee's own must be tagged using [WithPurpose].
func Fingerprint(keys ...[32]byte) string {
	const crockford = "0123456789ABCDEFGHJKMNPQRSTVWXYZ" // without letters that look like digits

	keys = slices.Clone(keys)
	slices.SortFunc(keys, func(a, b [32]byte) int { return bytes.Compare(a[:], b[:]) })
	data := []byte("bizra-fingerprint-v1:")
	for _, key := range keys {
		data = append(data, key[:]...)
	}

	sum := sha256.Sum256(data)
	text := base32.NewEncoding(crockford).EncodeToString(sum[:])
	return text[:4] + "-" + text[4:8] + "-" + text[8:12] + "-" + text[12:16]
}

// ParseFingerprint normalizes a string to the format of [Fingerprint], ignoring case, and reports whether it is valid.
func ParseFingerprint(text string) (fingerprint string, ok bool) {
	fingerprint = strings.ToUpper(text)
	return fingerprint, regexp.MustCompile(`^[0-9A-Z]{4}(-[0-9A-Z]{4}){3}$`).MatchString(fingerprint)
}

// WithPurpose tags an additional key with its purpose for use in a [Fingerprint]. Without the tag, a node could present
// a login key, which has no passphrase, as the operator key.
func WithPurpose(purpose grant.Purpose, key [32]byte) [32]byte {
	return sha256.Sum256(append(key[:], purpose...))
}

// FingerprintOf returns the [Fingerprint] of all keys that an invitee submitted.
func FingerprintOf(g *grant.Grant) string {
	keys := [][32]byte{g.Key}
	for purpose, key := range g.Keys {
		keys = append(keys, WithPurpose(purpose, key))
	}
	return Fingerprint(keys...)
}

// MaskInvitations redacts invitation codes in a string, such as an error message that quotes an argument.
func MaskInvitations(text string) string {
	// A shorter word may be a peer ID, and cannot contain a whole code.
	return regexp.MustCompile(InvitationPrefix+`[0-9A-Za-z]{56,}`).ReplaceAllString(text, InvitationPrefix+"…")
}
