package access

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/bizra/bizra/pci"
)

const (
	tokenPrefix = "bizra_" // so that scanners for leaked secrets can find tokens
	tokensMax   = 1000
	// TokensBytesMax limits the size of a token file.
	TokensBytesMax = 1 << 20
	nameBytesMax   = 64
)

var namePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9@._+-]*$`)

// Tokens are the entries of a token file. The file has only hashes, so its readers cannot use the tokens.
type Tokens []token

type token struct {
	Identity
	hash [sha256.Size]byte
}

// NewToken creates a token, and returns the line for a token file that gives it a role.
func NewToken(name string, role Role) (secret, line string, err error) {
	secret = tokenPrefix + rand.Text()
	hash := sha256.Sum256([]byte(secret))
	fields := []string{name, role.String(), fmt.Sprintf("%x", hash)}
	_, err = parseToken(fields)
	return secret, strings.Join(fields, " ") + "\n", err
}

// ParseTokens parses a token file. The error lists all mistakes with their lines. The tokens of the other lines are
// returned with it.
func ParseTokens(data []byte) (Tokens, error) {
	var list Tokens
	var faults []error
	seen := map[string]int{}
	lines := bufio.NewScanner(bytes.NewReader(data))
	number := 0
	for lines.Scan() {
		number++
		line, _, _ := strings.Cut(lines.Text(), "#")
		fields := strings.Fields(line)
		if len(fields) == 0 {
			continue
		}

		t, err := parseToken(fields)
		if before := seen[t.Name]; err == nil && before != 0 {
			err = fmt.Errorf("line %d already has a token with the name %s: choose another name", before, t.Name)
		}
		if err != nil {
			faults = append(faults, fmt.Errorf("line %d: %w", number, err))
			continue
		}

		seen[t.Name] = number
		list = append(list, t)
	}

	if err := lines.Err(); err != nil {
		faults = append(faults, fmt.Errorf("line %d: %w", number+1, err))
	}
	if len(list) > tokensMax {
		faults = append(faults, fmt.Errorf("there are %d tokens: at most %d", len(list), tokensMax))
	}
	return list, errors.Join(faults...)
}

func parseToken(fields []string) (t token, err error) {
	if len(fields) != 3 {
		return t, errors.New("it must be NAME ROLE HASH, as `bizra token add` writes it")
	}

	t.Name = fields[0]
	if len(t.Name) > nameBytesMax || !namePattern.MatchString(t.Name) {
		return t, fmt.Errorf("the name %.80q must have up to %d letters, digits and @._+-", t.Name, nameBytesMax)
	}
	if t.Role, err = ParseRole(fields[1]); err != nil {
		return t, err
	}
	if !pci.DecodeHex(t.hash[:], fields[2]) {
		return t, errors.New("the hash must be the SHA-256 of the token: 64 lower-case hexadecimal digits")
	}
	return t, nil
}

// find returns the owner of a token. It takes the same time for every token, so that an attacker cannot guess one by
// timing.
func (l Tokens) find(secret string) (id Identity, ok bool) {
	hash := sha256.Sum256([]byte(secret))
	for i := range l {
		if subtle.ConstantTimeCompare(l[i].hash[:], hash[:]) == 1 {
			id = l[i].Identity
			ok = true
		}
	}
	return id, ok
}
