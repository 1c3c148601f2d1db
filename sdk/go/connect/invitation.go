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

	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
)

// InvitationPrefix begins the text of every invitation. Its digit is the version of the format.
const InvitationPrefix = "bz1"

// InvitationEnv is the environment variable that [ReadInvitation] uses.
const InvitationEnv = "BIZRA_INVITATION"

// Limits of an invitation.
const (
	invitationBytesMax = 8 << 10
	addressesMax       = 9 // three for each of three voters
	nameBytesMax       = 63
	base               = 62 // only letters and digits, so that a double click selects a whole line
)

const checksumBytes = 4

// Errors of [ReadInvitation]; test with errors.Is.
var (
	ErrNoInvitation = errors.New(
		"there is no invitation: give the line that `bizra invite` printed, or set " + InvitationEnv)
	ErrInvalidInvitation = errors.New(
		"the invitation is incomplete or mistyped: copy the whole line, beginning with " + InvitationPrefix)
)

// Invitation is what an invitee needs to join a region, in any role: a secret key, addresses of voters, and digests by
// which to recognize the region. Its text is one line with a checksum, and no error of this package repeats that.
//
// Role only chooses the command that redeems it. The ledger decides what the invitee gets.
type Invitation struct {
	Role       grant.Role
	Federation string
	Region     string
	Secret     [32]byte // seed of the key that the ledger knows as an invitation
	Addresses  []string // multiaddrs with /p2p/ID, at least one; whoever has one of them is asked
	Document   [32]byte // digest of the federation document at that time
	History    [32]byte // digest of the history of voters at that time; see package discover

	// Bootstrap marks the one that `bizra node --init` prints. There is no ledger yet, so it has no digests.
	// That of the Helm chart has them: its region runs, and its secret yields the first operator's keys.
	Bootstrap bool
}

// encoded is an invitation in CBOR.
type encoded struct {
	_                         struct{} `cbor:",toarray"`
	Role                      grant.Role
	Federation, Region        string
	Secret, Document, History []byte // a zero digest is empty
	Addresses                 [][]byte
	Founding                  bool
}

// ID identifies the invitation, and is no secret.
func (inv *Invitation) ID() string { return fmt.Sprintf("%.8x", inv.Key().Public()) }

// Key returns the invitation's secret key.
func (inv *Invitation) Key() *pci.PrivateKey { return pci.NewKeyFromSeed(inv.Secret) }

// String returns the text to paste, which is secret. It has the first nine addresses that are valid.
func (inv *Invitation) String() string {
	fields := encoded{
		Role:       inv.Role,
		Federation: inv.Federation,
		Region:     inv.Region,
		Secret:     inv.Secret[:],
		Document:   bytes.TrimRight(inv.Document[:], "\x00"),
		History:    bytes.TrimRight(inv.History[:], "\x00"),
		Addresses:  packAddresses(inv.Addresses),
		Founding:   inv.Bootstrap,
	}

	body, _ := cbor.Marshal(fields) // it has only bytes and texts
	sum := sha256.Sum256(body)
	number := new(big.Int).SetBytes(append(body, sum[:checksumBytes]...)) // a CBOR array never begins with 0
	return InvitationPrefix + number.Text(base)
}

// packAddresses returns binary multiaddrs. A peer ID is most of an address, so it is left out if it repeats the one
// before.
func packAddresses(texts []string) (packed [][]byte) {
	var previous *ma.Component
	for _, text := range texts {
		address, err := ma.NewMultiaddr(text)
		if err != nil || len(packed) == addressesMax {
			continue
		}

		place, node := ma.SplitLast(address)
		if len(place) == 0 || node.Code() != ma.P_P2P {
			continue
		}
		if node.Equal(previous) {
			address = place
		}

		previous = node
		packed = append(packed, address.Bytes())
	}
	return packed
}

// unpackAddresses undoes [packAddresses], and leaves out what is no multiaddr.
func unpackAddresses(packed [][]byte) (texts []string) {
	node := ""
	for _, data := range packed {
		address, err := ma.NewMultiaddrBytes(data)
		if err != nil {
			continue
		}

		if place, last := ma.SplitLast(address); last.Code() == ma.P_P2P {
			node = last.String()
			address = place
		}
		texts = append(texts, address.String()+node)
	}
	return texts
}

// IsInvitation reports whether a text is meant as an invitation. It may still be invalid.
func IsInvitation(text string) bool {
	return strings.HasPrefix(strings.TrimSpace(text), InvitationPrefix)
}

// ParseInvitation parses the result of [Invitation.String], or returns [ErrInvalidInvitation]. It ignores white space,
// because mail programs break long lines.
func ParseInvitation(text string) (*Invitation, error) {
	if len(text) > invitationBytesMax {
		return nil, ErrInvalidInvitation
	}

	text = strings.Join(strings.Fields(text), "")
	number, ok := new(big.Int).SetString(strings.TrimPrefix(text, InvitationPrefix), base)
	if !ok {
		return nil, ErrInvalidInvitation
	}

	var fields encoded
	if _, err := cbor.UnmarshalFirst(number.Bytes(), &fields); err != nil {
		return nil, ErrInvalidInvitation
	}

	inv := &Invitation{
		Role:       fields.Role,
		Federation: fields.Federation,
		Region:     fields.Region,
		Addresses:  unpackAddresses(fields.Addresses),
		Bootstrap:  fields.Founding,
	}
	copy(inv.Secret[:], fields.Secret)
	copy(inv.Document[:], fields.Document)
	copy(inv.History[:], fields.History)

	// Writing the line again checks its prefix, its checksum and all lengths.
	if inv.String() != text || !inv.isComplete() {
		return nil, ErrInvalidInvitation
	}
	return inv, nil
}

func (inv *Invitation) isComplete() bool {
	hasRole := slices.Contains(grant.KindInvitation.Roles(), inv.Role)
	return hasRole && isName(inv.Federation) && isName(inv.Region) && len(inv.Addresses) > 0
}

// isName reports whether a name is safe to print. Commands show it before they have verified anything.
func isName(name string) bool {
	isOdd := func(r rune) bool { return r <= ' ' || r > '~' || r == '/' }
	return name != "" && len(name) <= nameBytesMax && !strings.ContainsFunc(name, isOdd)
}

// ReadInvitation is like [ParseInvitation], but also takes the path of a file with the text. For "" it takes either
// from [InvitationEnv], or returns [ErrNoInvitation].
func ReadInvitation(lineOrFile string) (*Invitation, error) {
	text := cmp.Or(lineOrFile, os.Getenv(InvitationEnv))
	if text == "" {
		return nil, ErrNoInvitation
	}
	if IsInvitation(text) {
		return ParseInvitation(text)
	}

	content, err := readFile(text)
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		// The path stays out of the error, because it may be a line without its first characters.
		return nil, fmt.Errorf("an invitation is a line that begins with %s, or a file that has one: %w",
			InvitationPrefix, failed.Err)
	}
	return ParseInvitation(string(content))
}

func readFile(path string) ([]byte, error) {
	file, err := os.Open(path) //nolint:gosec // the user has named it
	if err != nil {
		return nil, err
	}
	defer file.Close()

	return io.ReadAll(io.LimitReader(file, invitationBytesMax+1))
}

// Command returns the command that takes the invitation as its next argument, or "" for that of an agent.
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

// CheckRole returns nil if the invitation has one of the roles. Otherwise the error says where to use it.
func (inv *Invitation) CheckRole(roles ...grant.Role) error {
	switch {
	case slices.Contains(roles, inv.Role):
		return nil
	case inv.Command() == "":
		return fmt.Errorf("this invitation is for the role %s: set %s to it where the agent runs",
			inv.Role, InvitationEnv)
	default:
		return fmt.Errorf("this invitation is for the role %s: use it with `%s %s…`",
			inv.Role, inv.Command(), InvitationPrefix)
	}
}

// Fingerprint returns 80 bits that people can compare, such as 7KQ2-M9XD-4TPA-W3HF. The order of the keys does not
// matter, so all but the invitee's own must come from [WithPurpose].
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

// ParseFingerprint returns a text as [Fingerprint] writes it, or false if it is no fingerprint. It ignores case.
func ParseFingerprint(text string) (fingerprint string, ok bool) {
	fingerprint = strings.ToUpper(text)
	return fingerprint, regexp.MustCompile(`^[0-9A-Z]{4}(-[0-9A-Z]{4}){3}$`).MatchString(fingerprint)
}

// WithPurpose returns what stands for a further key in a [Fingerprint]. Without the purpose, a node could show a login
// key, which has no passphrase, as the operator key.
func WithPurpose(purpose grant.Purpose, key [32]byte) [32]byte {
	return sha256.Sum256(append(key[:], purpose...))
}

// FingerprintOf returns the [Fingerprint] of all keys that an invitee has brought.
func FingerprintOf(g *grant.Grant) string {
	keys := [][32]byte{g.Key}
	for purpose, key := range g.Keys {
		keys = append(keys, WithPurpose(purpose, key))
	}
	return Fingerprint(keys...)
}

// MaskInvitations hides the invitations in a text, such as an error that quotes an argument.
func MaskInvitations(text string) string {
	// A shorter word may be a peer ID, and cannot have a whole line.
	return regexp.MustCompile(InvitationPrefix+`[0-9A-Za-z]{56,}`).ReplaceAllString(text, InvitationPrefix+"…")
}
