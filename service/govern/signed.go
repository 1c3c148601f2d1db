package govern

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/service/models"
)

// An agent runs as the user and may find a way to write any file of the home. So if the user has an approver key, a
// setting is in force only if that key has signed it. The signed settings are kept in the home, in a folder outside of
// it, and in the memory of the service. The newest counts. To put back older ones or another key, a program must
// replace both files and restart the service.

// Names of the settings that the approver signs.
const (
	SettingMode     = "mode"
	SettingNodes    = "nodes"
	SettingName     = "name"
	SettingReceiver = "receiver"
	SettingTeam     = "team"
	SettingRules    = "rules"
	SettingTools    = "tools"
	SettingModels   = "models"
	SettingApprover = "approver key"
	settingOnPass   = "on_pass"
	settingRecord   = "record"
	settingPerson   = "person"
)

const signedDomain = "bizra-hook-settings-v1:"

// settings has the value of each setting by its name. A setting with its strictest value has "".
type settings map[string]string

// withdrawable lists the settings that anybody may set to their strictest value.
func withdrawable() []string {
	return []string{SettingMode, settingOnPass, settingRecord, SettingReceiver}
}

// signedSettings is the text that the approver signs.
type signedSettings struct {
	Serial   uint64   `json:"serial"`
	Settings settings `json:"settings"`
	Rules    *Policy  `json:"rules"`

	file signedFile // zero before the first signature
}

// signedFile is the content of [fileSigned].
type signedFile struct {
	Key       []byte          `json:"key"`
	Signed    json.RawMessage `json:"signed"`
	Signature []byte          `json:"signature"`
	Withdrawn []string        `json:"withdrawn,omitempty"` // settings whose signed value has ended; that needs no signature
}

// parseSigned returns nil unless the text has valid settings with a valid signature.
func parseSigned(text []byte) *signedSettings {
	var s signedSettings
	f := &s.file
	if json.Unmarshal(text, f) != nil || len(f.Key) != ed25519.PublicKeySize || !ed25519.Verify(f.Key, append([]byte(signedDomain), f.Signed...), f.Signature) ||
		json.Unmarshal(f.Signed, &s) != nil || s.Rules == nil || s.Settings == nil {
		return nil
	}
	if (Config{Nodes: strings.Split(s.Settings[SettingNodes], "\n"), Name: s.Settings[SettingName], Person: s.Settings[settingPerson]}).withDefaults().Validate() != nil {
		return nil
	}

	f.Withdrawn = slices.DeleteFunc(withdrawable(), func(name string) bool {
		return !slices.Contains(f.Withdrawn, name)
	})
	for _, name := range f.Withdrawn {
		s.Settings[name] = ""
	}
	return &s
}

// replaces reports whether s is newer than old and has the same key.
func (s *signedSettings) replaces(old *signedSettings) bool {
	if old == nil {
		return true
	}
	kept := !slices.ContainsFunc(old.file.Withdrawn, func(name string) bool {
		return !slices.Contains(s.file.Withdrawn, name)
	})
	return bytes.Equal(s.file.Key, old.file.Key) && (s.Serial > old.Serial || s.Serial == old.Serial && kept && len(s.file.Withdrawn) > len(old.file.Withdrawn))
}

// seenSignature has the newest signed settings that a process has seen. They must not be changed.
type seenSignature struct {
	mu     sync.Mutex
	newest *signedSettings
	text   []byte
}

// load returns the newest signed settings of a home, or nil. If no file has them any more, it writes them again for
// other processes.
func (m *seenSignature) load(dir string) *signedSettings {
	m.mu.Lock()
	defer m.mu.Unlock()

	stored := false
	for _, path := range signedPaths(dir) {
		text, _ := readBounded(path) // another copy may be whole
		if m.newest != nil && bytes.Equal(text, m.text) {
			stored = true
		} else if s := parseSigned(text); s != nil && s.replaces(m.newest) {
			m.newest = s
			m.text = text
			stored = true
		}
	}

	if m.newest != nil && !stored {
		_ = saveSigned(dir, m.newest.file) // this process still has them
	}
	return m.newest
}

// signedPaths returns the files with the signed settings of a home. The first one is outside of it.
func signedPaths(dir string) []string {
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	inside := filepath.Join(dir, fileSigned)
	user, err := os.UserHomeDir()
	if err != nil {
		return []string{inside}
	}
	return []string{filepath.Join(user, ".local", "state", "bizra", shortDigest([]byte(dir))+".json"), inside}
}

func saveSigned(dir string, f signedFile) error {
	for _, path := range signedPaths(dir) {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), dirMode), writeJSON(path, f, true)); err != nil {
			return fmt.Errorf("store the signed settings: %w", err)
		}
	}
	return nil
}

// ForgetSignature deletes the signed settings of a home, so that another key can sign. No service may run.
func ForgetSignature(dir string) (err error) {
	for _, path := range signedPaths(dir) {
		err = errors.Join(err, durable.RemoveIfExists(path))
	}
	return err
}

func shortDigest(text []byte) string {
	sum := sha256.Sum256(text)
	return fmt.Sprintf("%x", sum[:16])
}

// read returns the settings of a configuration and of the other files of the home.
func (g *Governor) read(c Config) settings {
	unless := func(value, strictest string) string {
		if value == strictest {
			return ""
		}
		return value
	}

	s := settings{
		SettingMode:   unless(c.Mode, Enforce),
		settingOnPass: unless(c.OnPass, PassDefer),
		settingRecord: unless(c.Record, RecordDigest),
		SettingNodes:  strings.Join(c.Nodes, "\n"),
		SettingName:   c.Name,
		settingPerson: c.Person,
	}

	s[SettingReceiver] = g.describe(FileReceiver, ReceiverSetting)
	s[SettingTeam] = g.describe(FileTeam, teamSetting)
	s[SettingTools] = documentSetting(g.path(FileTools), parseDeclarations)
	s[SettingModels] = documentSetting(g.path(FileModels), models.Parse)
	s[SettingApprover] = g.describe(FileApprover, func(private []byte) string {
		public, _ := readBounded(g.path(FileApprover + ".pub")) // a missing file changes the digest
		return "with the digest " + shortDigest(append(private, public...))
	})
	return s
}

// describe returns the setting in a file, or "" if there is no such file.
func (g *Governor) describe(file string, setting func([]byte) string) string {
	text, err := readBounded(g.path(file))
	if errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return setting(text) // a file that cannot be read counts as empty
}

// ReceiverSetting returns the setting for the text of [FileReceiver].
func ReceiverSetting(text []byte) string {
	var to struct{ URL string }
	_ = json.Unmarshal(text, &to) // the digest covers a damaged file too
	return fmt.Sprintf("%.200s (%s)", to.URL, shortDigest(text))
}

// teamSetting identifies a team by its region and the document at the time of joining. The addresses change without the
// user.
func teamSetting(text []byte) string {
	var t struct {
		Region   string
		Document json.RawMessage
	}
	_ = json.Unmarshal(text, &t) // a damaged file is no team that the approver signed
	var document bytes.Buffer
	_ = json.Compact(&document, t.Document)
	return fmt.Sprintf("region %.80s (%s)", t.Region, shortDigest(document.Bytes()))
}

// applySignature replaces g.Config, which is that of the file, by the configuration in force.
func (g *Governor) applySignature() {
	g.found = nil
	g.signed = g.seen.load(g.Dir)
	if g.signed == nil && missing(g.ApproverPath()) {
		return
	}

	g.found = g.read(g.Config)
	if g.signed == nil { // there is a key, but it has signed nothing
		g.signed = &signedSettings{Settings: maps.Clone(g.found), Rules: DefaultPolicy()}
		for _, name := range append(withdrawable(), SettingTeam, SettingTools, SettingModels) {
			g.signed.Settings[name] = ""
		}
		if !missing(g.path(dirRegion)) {
			g.signed.Settings[SettingNodes] = "unix://" + g.path("node.sock")
		}
	}

	_ = g.applyDocuments(g.signed.Settings) // Sign has checked them
	if len(g.changed()) > 0 {
		s := g.signed.Settings
		c := &g.Config
		c.Mode = Enforce
		c.OnPass = PassDefer
		c.Record = RecordDigest
		c.Nodes = strings.Split(s[SettingNodes], "\n")
		c.Name = s[SettingName]
		c.Person = s[settingPerson]
	} else if g.Config.Mode == Observe {
		if p, _ := g.policyOrDefault(); p.signed != nil {
			g.Config.Mode = Enforce
		}
	}
}

// Protected reports whether settings need the approver's signature. They do not if the user has never chosen a
// passphrase.
func (g *Governor) Protected() bool { return g.signed != nil }

// Change is a setting that differs from what the approver signed.
type Change struct {
	Setting string `json:"setting"`
	Signed  string `json:"signed"` // "" is the default, or none
	Found   string `json:"found"`
}

func (g *Governor) changed() (all []Change) {
	for _, name := range slices.Sorted(maps.Keys(g.found)) {
		signed := g.signed.Settings[name]
		found := g.found[name]
		if signed != found && IsDocument(name) {
			all = append(all, Change{Setting: name, Found: documentChange(name, signed, found)})
		} else if signed != found && (found != "" || name == SettingReceiver || !slices.Contains(withdrawable(), name)) {
			all = append(all, Change{name, signed, found})
		}
	}
	return all
}

// Unsigned returns the changes that lack the approver's signature. p is the result of [Governor.Policy], or nil to
// ignore the rules.
func (g *Governor) Unsigned(p *Policy) []Change {
	all := g.changed()
	if g.signed != nil && p != nil && p.signed != nil {
		all = append(all, Change{
			Setting: SettingRules,
			Found:   "removed or changed: " + strings.Join(p.lacks(p.signed), ", "),
		})
	}
	return all
}

// Accepts reports whether a setting may have a value.
func (g *Governor) Accepts(setting, value string) bool {
	return g.signed == nil || g.signed.Settings[setting] == value
}

// IsApprover reports whether a key may sign the settings.
func (g *Governor) IsApprover(public [32]byte) bool {
	return g.signed == nil || g.signed.file.Key == nil || bytes.Equal(g.signed.file.Key, public[:])
}

// ErrOtherApprover indicates that the approver's key was replaced.
var ErrOtherApprover = errors.New("the approver's key is not the one that signed your settings: restore approver.key and approver.key.pub from a backup. " +
	"If the key is lost, run `bizra down`, delete both files, and run `bizra up --approver`")

// Sign signs the named settings as they were when the home was last opened or configured. The others keep their signed
// values, so that the approver never signs a change by accident. rules are the rules to sign, or nil.
func (g *Governor) Sign(key pci.Signer, rules *Policy, names ...string) error {
	if g.signed == nil {
		return errors.New("there is no approver key: run `bizra up --approver`")
	}

	public := key.Public()
	if !g.IsApprover(public) {
		return ErrOtherApprover
	}
	if err := g.CheckDocuments(names...); err != nil {
		return err
	}

	was := cmp.Or(g.seen.load(g.Dir), g.signed)
	next := signedSettings{Serial: was.Serial + 1, Settings: maps.Clone(was.Settings), Rules: cmp.Or(rules, was.Rules)}
	for _, name := range names {
		next.Settings[name] = g.found[name]
	}

	text, err := json.Marshal(next)
	if err != nil {
		return fmt.Errorf("sign the settings: %w", err)
	}

	signature, err := key.Sign(append([]byte(signedDomain), text...))
	if err != nil {
		return fmt.Errorf("sign the settings: %w", err)
	}
	if err := saveSigned(g.Dir, signedFile{Key: public[:], Signed: text, Signature: signature[:]}); err != nil {
		return err
	}
	return g.Reload()
}

// Reload reads the settings again.
func (g *Governor) Reload() error {
	now := *g
	err := now.readSettings()
	if err == nil {
		g.Config = now.Config
		g.signed = now.signed
		g.found = now.found
		g.documents = now.documents
	}
	return err
}

// Withdraw ends the signatures of the named settings, and of the mode and the like if they have their strictest values
// again. To weaken them again needs a new signature.
func (g *Governor) Withdraw(names ...string) error {
	if g.signed == nil || g.signed.file.Key == nil {
		return nil
	}

	f := g.signed.file
	f.Withdrawn = slices.DeleteFunc(withdrawable(), func(name string) bool {
		strictest := g.found[name] == "" && g.signed.Settings[name] != "" && name != SettingReceiver
		return !strictest && !slices.Contains(names, name) && !slices.Contains(g.signed.file.Withdrawn, name)
	})
	if len(f.Withdrawn) == len(g.signed.file.Withdrawn) {
		return nil
	}
	if err := saveSigned(g.Dir, f); err != nil {
		return err
	}
	return g.Reload()
}
