// Package login manages the logins created by `bizra login`.
//
// A [Context] represents one login: a [connect.Profile], its keys, and the latest federation document that the light
// client has verified, starting from the profile's document. A [Store] holds all of a user's contexts and tracks the
// current one. Multiple processes may use a context concurrently.
//
// This package does not perform authorization; the region's ledger does.
package login

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/keyfile"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
)

// DirName is the name of the [Store] directory in the bizra home directory.
const DirName = "contexts"

const (
	fileCurrent = ".current" // has the name of the context that commands use
	dirMode     = 0o700
	fileMode    = 0o600
)

// Errors related to context names.
var (
	ErrExists   = errors.New("already exists")
	ErrNotFound = errors.New("unknown context")
)

// RecoveryKeySuffix is the file name suffix of a context's recovery keys.
const RecoveryKeySuffix = "-recovery.key"

// ErrRecoveryKey indicates that a context cannot be deleted because it contains a recovery key.
var ErrRecoveryKey = errors.New("contains a region's recovery key")

var namePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9._@/-]{0,159}$`)

// Store is the directory that holds a user's contexts. It need not exist.
type Store string

// DefaultStore returns the current user's store.
func DefaultStore() (Store, error) {
	dir, err := userhome.Dir()
	return Store(filepath.Join(dir, DirName)), err
}

// path returns the path of a context or a file in the store. Each "/" in the name becomes "+".
func (s Store) path(name string) string {
	return filepath.Join(string(s), strings.ReplaceAll(name, "/", "+"))
}

// Open returns the named context, or [ErrNotFound].
func (s Store) Open(name string) (*Context, error) {
	if err := s.checkExists(name); err != nil {
		return nil, err
	}

	c := &Context{Name: name, store: s, dir: s.path(name)}
	if err := c.load(); err != nil {
		return nil, fmt.Errorf("read context %s: %w: remove it with `bizra login --remove %[1]s`", name, err)
	}
	return c, nil
}

func (s Store) checkExists(name string) error {
	_, err := os.Stat(s.path(name))
	if !namePattern.MatchString(name) || errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w %q: run `bizra login --list` to see your contexts", ErrNotFound, name)
	}
	return err
}

// listNames returns the names of the contexts, sorted.
func (s Store) listNames() (names []string, err error) {
	entries, err := os.ReadDir(string(s))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list contexts: %w", err)
	}

	for _, entry := range entries {
		if name := strings.ReplaceAll(entry.Name(), "+", "/"); entry.IsDir() && namePattern.MatchString(name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// List returns the contexts, sorted by name. If some are corrupt, it returns the others along with an error.
func (s Store) List() ([]*Context, error) {
	names, err := s.listNames()
	if err != nil {
		return nil, err
	}

	var contexts []*Context
	var damaged []error
	for _, name := range names {
		if c, err := s.Open(name); err != nil {
			damaged = append(damaged, err)
		} else {
			contexts = append(contexts, c)
		}
	}

	return contexts, errors.Join(damaged...)
}

// Current returns the name of the context that commands use, or "" if there is none.
func (s Store) Current() string {
	name, _ := os.ReadFile(s.path(fileCurrent))
	return strings.TrimSpace(string(name))
}

// HasCurrent reports whether the user has selected a context, even if [Store.Current] cannot read its name.
func (s Store) HasCurrent() bool {
	_, err := os.Lstat(s.path(fileCurrent))
	return err == nil
}

// None is the name that selects no context.
const None = "none"

// Use makes a finished context current. Passing [None] clears the current context.
func (s Store) Use(name string) error {
	if name == None {
		return durable.RemoveIfExists(s.path(fileCurrent))
	}

	c, err := s.Open(name)
	if err != nil {
		return err
	}
	if err := c.checkFinished(); err != nil {
		return err
	}
	return durable.Swap(s.path(fileCurrent), []byte(name+"\n"), fileMode, true)
}

// Remove deletes a context and its keys, even if it is corrupt, without notifying the region. No other context becomes
// current, so the next command cannot go to a region that the user did not choose. Remove fails if
// [Store.CheckRemovable] does.
func (s Store) Remove(name string) error {
	if err := s.CheckRemovable(name); err != nil {
		return err
	}
	return s.removeUnchecked(name)
}

// CheckRemovable returns [ErrRecoveryKey] if a context contains a recovery key, which may be the only copy.
func (s Store) CheckRemovable(name string) error {
	if err := s.checkExists(name); err != nil {
		return err
	}

	files, err := os.ReadDir(s.path(name))
	if err != nil {
		return fmt.Errorf("look for a recovery key in context %s: %w", name, err)
	}
	for _, file := range files {
		if strings.HasSuffix(file.Name(), RecoveryKeySuffix) {
			return fmt.Errorf("context %s %w, which cannot be replaced if the operator keys are lost: "+
				"first move %s to a safe place", name, ErrRecoveryKey, filepath.Join(s.path(name), file.Name()))
		}
	}
	return nil
}

// CheckAllRemovable is like [Store.CheckRemovable] but checks all contexts, including corrupt ones.
func (s Store) CheckAllRemovable() error {
	names, err := s.listNames()
	for _, name := range names {
		err = errors.Join(err, s.CheckRemovable(name))
	}
	return err
}

// removeUnchecked deletes a context, even if it contains a recovery key, and deselects it if it is current.
func (s Store) removeUnchecked(name string) error {
	if s.Current() == name {
		if err := s.Use(None); err != nil {
			return err
		}
	}
	return os.RemoveAll(s.path(name))
}

// Request describes a new context.
type Request struct {
	Name       string // the default is FEDERATION/REGION
	Federation string
	Region     string
	Role       string
	// Invitation is the invitation code being redeemed. Only its hash is stored.
	Invitation string
	// LoginKey is a key that is already registered with the region. If nil, a new key is generated.
	LoginKey *pci.PrivateKey
	// SecondKey is an operator or approver key that is already registered with the region. It is stored with passphrase
	// protection. If nil, a new key is generated.
	SecondKey *pci.PrivateKey
	// OperatorKey is the path of an existing operator key file. The context references the file instead of copying it.
	OperatorKey string
	// Passphrase returns the passphrase for a new approver key, or for a new operator key if OperatorKey is not set.
	Passphrase func() ([]byte, error)
}

// Begin atomically stores the keys of a new context. They must be on disk before they are sent to a region. The context
// stays pending until [Context.Finish] is called.
//
// If the context was already created with the same invitation, Begin returns it unchanged, so an interrupted login
// resumes with the same keys. Otherwise, Begin returns [ErrExists] if the name is in use.
func (s Store) Begin(req Request) (*Context, error) {
	name := cmp.Or(req.Name, req.Federation+"/"+req.Region)
	if !namePattern.MatchString(name) || name == None {
		return nil, fmt.Errorf("invalid context name %q: use lowercase letters, digits and ._@/-, but not %q",
			name, None)
	}

	invitationHash := hashInvitation(req.Invitation)
	if c, err := s.resume(name, invitationHash); !errors.Is(err, ErrNotFound) {
		return c, err
	}

	c := &Context{Name: name, store: s, Record: Record{
		Version:        recordVersion,
		Federation:     req.Federation,
		Region:         req.Region,
		Role:           req.Role,
		InvitationHash: invitationHash,
	}}
	err := c.create(req)
	if errors.Is(err, fs.ErrExist) { // another process was faster
		return s.resume(name, invitationHash)
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

// resume opens an existing context. It returns [ErrExists] if that was created with another invitation.
func (s Store) resume(name, invitationHash string) (*Context, error) {
	c, err := s.Open(name)
	if err == nil && c.InvitationHash != invitationHash {
		return nil, fmt.Errorf("context %s %w: choose a different name with --context NAME. "+
			"If you no longer need the old login and its keys, delete them with `bizra login --remove %[1]s`",
			name, ErrExists)
	}
	return c, err
}

// create writes the context to a hidden directory and then renames that, so that it appears atomically.
func (c *Context) create(req Request) (err error) {
	var passphrase []byte
	needsKey := (c.IsOperator() || c.IsApprover()) && req.OperatorKey == ""
	if needsKey {
		if passphrase, err = req.Passphrase(); err != nil {
			return err
		}
	}

	if err := durable.MkdirAll(string(c.store), dirMode); err != nil {
		return err
	}
	if c.dir, err = os.MkdirTemp(string(c.store), ".new-"); err != nil {
		return err
	}
	defer os.RemoveAll(c.dir)

	if needsKey {
		err = c.createSecondKey(req.SecondKey, passphrase)
	} else if req.OperatorKey != "" {
		c.OperatorKeyFile, err = filepath.Abs(req.OperatorKey)
	}
	if err != nil {
		return err
	}

	if err := errors.Join(c.createLoginKey(req.LoginKey), c.saveRecord()); err != nil {
		return err
	}
	if err := os.Rename(c.dir, c.store.path(c.Name)); err != nil {
		return err
	}

	c.dir = c.store.path(c.Name)
	c.isNew = true
	return durable.SyncDirs(c.dir, string(c.store), filepath.Dir(string(c.store)))
}

// createSecondKey saves the operator or approver key, protected by a passphrase. If key is nil, it generates one.
func (c *Context) createSecondKey(key *pci.PrivateKey, passphrase []byte) (err error) {
	if key == nil {
		if key, err = pci.GenerateKey(); err != nil {
			return err
		}
	}

	_, path := c.SecondKey()
	c.signer = key
	return keyfile.SaveProtected(key, path, passphrase)
}

func (c *Context) createLoginKey(loginKey *pci.PrivateKey) (err error) {
	if loginKey == nil {
		if loginKey, err = pci.GenerateKey(); err != nil {
			return err
		}
	}
	return loginKey.Save(c.Path(fileLoginKey))
}

// HasOperatorKey reports whether removing a context would delete an operator key.
func (s Store) HasOperatorKey(name string) bool {
	_, err := os.Stat(filepath.Join(s.path(name), fileOperatorKey))
	return err == nil
}

// FindWithOperatorKey returns the name of a context that has its own operator key, or "".
func (s Store) FindWithOperatorKey() string {
	keys, _ := fs.Glob(os.DirFS(string(s)), "[^.]*/"+fileOperatorKey) // the pattern is valid
	if len(keys) == 0 {
		return ""
	}
	return strings.ReplaceAll(filepath.Dir(keys[0]), "+", "/")
}
