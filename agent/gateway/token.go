package gateway

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/internal/durable"
)

const (
	// dirTokens has a file for each token, named by its SHA-256. Each request reads its file, so a revocation applies
	// at once.
	dirTokens     = "model-tokens"
	tokenPrefix   = "bizra_"
	tokenIDLength = 8
	tokensMax     = 256
)

// Token describes a client of the gateway. It does not contain the secret.
type Token struct {
	ID          string    `json:"id"`                    // start of the secret's digest
	Agent       string    `json:"agent"`                 // see [policy.Call]
	Dir         string    `json:"dir"`                   // tool calls are evaluated as if they ran there
	Passthrough string    `json:"passthrough,omitempty"` // the only backend that gets the client's own credentials
	Created     time.Time `json:"created"`

	// SharedStorage lets the client use what backends store: files, responses and conversations. All tokens share a
	// backend's key, so that includes what other tokens have stored.
	SharedStorage bool `json:"shared_storage,omitempty"`

	path string
}

func digestOf(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(sum[:])
}

// AddToken stores a token for the agent and the directory of t, completes t, and returns the secret. Only its digest is
// stored.
func AddToken(home *homedir.Home, t *Token) (secret string, err error) {
	if t.Dir, err = filepath.Abs(t.Dir); err != nil {
		return "", err
	}
	if info, err := os.Stat(t.Dir); err != nil || !info.IsDir() {
		return "", fmt.Errorf("%s is not a directory: specify the agent's working directory", t.Dir)
	}
	if len(ListTokens(home.Dir)) >= tokensMax {
		return "", fmt.Errorf("the limit of %d tokens has been reached: remove one with `bizra access revoke`",
			tokensMax)
	}

	agentErr := home.AddAgent(t.Agent)
	dirErr := durable.MkdirAll(filepath.Join(home.Dir, dirTokens), homedir.DirMode)
	if err := errors.Join(agentErr, dirErr); err != nil {
		return "", err
	}

	secret = tokenPrefix + rand.Text()
	t.ID = digestOf(secret)[:tokenIDLength]
	t.Created = time.Now().UTC().Truncate(time.Second)
	text, err := json.Marshal(t)
	if err != nil {
		return "", err
	}

	defer wakeGateway(home.Dir)
	return secret, durable.Swap(filepath.Join(home.Dir, dirTokens, digestOf(secret)), text, homedir.FileMode, true)
}

// readToken returns the token with a digest, or nil.
func readToken(home, digest string) *Token {
	t := &Token{path: filepath.Join(home, dirTokens, digest)}
	if text, err := os.ReadFile(t.path); err != nil || json.Unmarshal(text, t) != nil {
		return nil
	}
	return t
}

// ListTokens returns the valid tokens of a home, the oldest first.
func ListTokens(home string) []*Token {
	files, _ := os.ReadDir(filepath.Join(home, dirTokens)) // there is no directory before the first token
	tokens := []*Token{}
	for _, f := range files {
		if t := readToken(home, f.Name()); t != nil {
			tokens = append(tokens, t)
		}
	}
	slices.SortStableFunc(tokens, func(a, b *Token) int { return a.Created.Compare(b.Created) })
	return tokens
}

// RevokeToken deletes a token. Responses that have begun continue.
func RevokeToken(home, id string) error {
	defer wakeGateway(home)

	for _, t := range ListTokens(home) {
		if t.ID == id {
			_ = os.Remove(t.itemsPath()) // it may have none
			return errors.Join(os.Remove(t.path), durable.SyncDirs(filepath.Dir(t.path)))
		}
	}
	return fmt.Errorf("token %q not found: run `bizra access list --role models` to list tokens", id)
}
