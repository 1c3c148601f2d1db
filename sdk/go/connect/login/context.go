package login

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

// File names in a context's directory.
const (
	fileRecord      = "context.json"
	fileProfile     = "profile.json" // missing while the context is pending
	fileLoginKey    = "login.key"
	fileOperatorKey = "operator.key"
	fileApproverKey = "approver.key"
	fileDocument    = "federation.json"
	fileAdoptions   = "adoptions.jsonl" // lead from the profile's document to fileDocument
	fileInvitation  = "invitation.key"  // only with a lease, to join again
	fileLock        = "lock"
)

const recordVersion = 2

// Record describes what a context is logged in to. It is written along with the keys, is immutable, and contains no
// secrets.
type Record struct {
	Version         int    `json:"version"`
	Federation      string `json:"federation"`
	Region          string `json:"region"`
	Role            string `json:"role"`
	OperatorKeyFile string `json:"operator_key_file,omitempty"` // if the key is outside the context
	InvitationHash  string `json:"invitation_hash"`             // hash of the invitation
}

// Context is a login to one region.
type Context struct {
	Record

	Name string

	store   Store
	dir     string
	profile *connect.Profile // nil while the context is pending
	isNew   bool             // this process has made its keys
	signer  pci.Signer       // the operator key or the approver key, once it is open
}

// Path returns the path of a file in the context's private directory.
func (c *Context) Path(file string) string { return filepath.Join(c.dir, file) }

// Abandon deletes a context whose login failed, unless the region admitted it at some point. In that case the context
// is pending only because it lost its profile, and its operator key may still be in the federation document.
func (c *Context) Abandon() error {
	// The document is pinned only after the admission. If that cannot be checked, the keys stay too.
	if _, err := os.Lstat(c.Path(fileDocument)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return c.store.removeUnchecked(c.Name) // a recovery key in it is not in use by any region
}

// load reads the context's record and, unless the context is pending, its profile.
func (c *Context) load() error {
	text, err := os.ReadFile(c.Path(fileRecord))
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, &c.Record); err != nil {
		return err
	}
	if c.Version != recordVersion {
		return fmt.Errorf("unsupported version %d: this binary supports version %d", c.Version, recordVersion)
	}

	c.profile, err = connect.LoadProfile(c.Path(fileProfile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (c *Context) saveRecord() error {
	text, err := json.MarshalIndent(c.Record, "", "  ")
	if err != nil {
		return err
	}
	return c.writeFile(fileRecord, append(text, '\n'))
}

func (c *Context) writeFile(file string, content []byte) error {
	if err := durable.Swap(c.Path(file), content, fileMode, true); err != nil {
		return fmt.Errorf("save context %s: %w", c.Name, err)
	}
	return nil
}

func (c *Context) checkFinished() error {
	if c.Pending() {
		return fmt.Errorf("the login to %s is incomplete: run `bizra login` again with the same code", c.Name)
	}
	return nil
}

// Pending reports whether the region has yet to admit the login.
func (c *Context) Pending() bool { return c.profile == nil }

// Holder returns the login's name in `bizra access list`, or "" while it is pending.
func (c *Context) Holder() string {
	if c.Pending() {
		return ""
	}
	return c.profile.Name
}

// Profile returns a copy of the login's profile, including its secrets. It fails while the context is pending.
func (c *Context) Profile() (_ *connect.Profile, err error) {
	if err := c.checkFinished(); err != nil {
		return nil, err
	}

	profile := *c.profile
	if profile.Key, err = c.LoginKey(); err != nil {
		return nil, err
	}
	if profile.Leased {
		if profile.Invitation, err = connect.ReadInvitation(c.Path(fileInvitation)); err != nil {
			return nil, fmt.Errorf("read %s, which renews the login to %s: %w", c.Path(fileInvitation), c.Name, err)
		}
	}
	return &profile, nil
}

// Finish completes a context and makes it current. It pins the profile's federation document, which the caller must
// have verified. It is safe to retry.
func (c *Context) Finish(profile *connect.Profile) error {
	// A finished context gets its new profile first. If a crash left the old profile without its adoptions, the pin
	// could return to the document of the first login. Adoptions that do not follow the new profile are refused.
	if !c.Pending() {
		if err := c.saveProfile(profile); err != nil {
			return err
		}
		return c.resetPin(profile.Document)
	}

	// The profile comes last, so that a context is pending until it has all its files.
	if err := c.resetPin(profile.Document); err != nil {
		return err
	}
	return c.saveProfile(profile)
}

// saveProfile stores the profile, and makes the context the current one.
func (c *Context) saveProfile(profile *connect.Profile) error {
	if err := profile.Save(c.Path(fileProfile)); err != nil {
		return fmt.Errorf("save context %s: %w", c.Name, err)
	}

	c.profile = profile
	return c.store.Use(c.Name)
}

// LoginKey returns the key that the context connects with.
func (c *Context) LoginKey() (*pci.PrivateKey, error) { return pci.LoadKey(c.Path(fileLoginKey)) }

// OperatorKeyPath returns the path of the operator key file.
func (c *Context) OperatorKeyPath() string { return cmp.Or(c.OperatorKeyFile, c.Path(fileOperatorKey)) }

// OperatorKey unlocks the key that signs operator actions. It prompts for the passphrase at most once, and not at all
// if the SSH agent holds the key. It fails if the context has another role.
func (c *Context) OperatorKey(ask func() ([]byte, error)) (pci.Signer, error) {
	if !c.IsOperator() {
		return nil, fmt.Errorf("this requires the operator role, but you are logged in to %s as %s: "+
			"ask an operator, or choose another login with --context", c.Name, c.Role)
	}
	return c.openSigner(c.OperatorKeyPath(), ask)
}

// ApproverKeyPath returns the path of the key file that an approver uses to sign decisions.
func (c *Context) ApproverKeyPath() string { return c.Path(fileApproverKey) }

// IsApprover reports whether the context has an approver key.
func (c *Context) IsApprover() bool { return c.Role == string(grant.Approver) }

// openSigner unlocks the key at path, or uses the SSH agent if that holds it. It caches the result.
func (c *Context) openSigner(path string, ask func() ([]byte, error)) (pci.Signer, error) {
	if c.signer != nil {
		return c.signer, nil
	}

	key, err := keyfile.Open(path+".pub", ask)
	inAgent := err == nil && keyfile.Check(key) == nil
	if !inAgent {
		if key, err = keyfile.Open(path, ask); err != nil {
			return nil, fmt.Errorf("open the %s key of %s: %w", c.Role, c.Name, err)
		}
	}

	c.signer = key
	return key, nil
}

// SecondKey returns the purpose and path of the context's additional signing key. Both are empty if it has only a login
// key.
func (c *Context) SecondKey() (grant.Purpose, string) {
	switch {
	case c.IsOperator():
		return grant.OperatorKey, c.OperatorKeyPath()
	case c.IsApprover():
		return grant.ApproverKey, c.ApproverKeyPath()
	default:
		return "", ""
	}
}

// IsOperator reports whether the context has an operator key.
func (c *Context) IsOperator() bool { return c.Role == string(grant.Operator) }

// withLock calls change while it holds the context's file lock, which excludes other processes.
func (c *Context) withLock(change func() error) error {
	lock, err := durable.LockAs(context.Background(), c.Path(fileLock), durable.Exclusive, durable.LockPoll)
	if err != nil {
		return fmt.Errorf("lock context %s: %w", c.Name, err)
	}
	defer lock.Close()

	return change()
}

// WasCreatedWith reports whether the context was created with the given [Request.Invitation].
func (c *Context) WasCreatedWith(invitation string) bool {
	return c.InvitationHash == hashInvitation(invitation)
}

func hashInvitation(invitation string) string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(invitation)))
}
