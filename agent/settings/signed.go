package settings

import (
	"bytes"
	"cmp"
	"crypto/ed25519"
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

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/models"
	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
)

// An agent runs as the user and may find a way to write any file of the home. So if the user has an approver key, a
// setting is active only if that key has signed it. The signed settings are kept in the home, in a directory outside
// of it, and in the memory of the service. The latest wins. To roll them back or substitute another key, a program must
// replace both files and restart the service.

// Names of the settings that the approver signs.
const (
	SettingMode     = "mode"
	SettingNodes    = "nodes"
	SettingName     = "name"
	SettingReceiver = "receiver"
	SettingTeam     = "team"
	SettingRules    = "rules"
	SettingOwnRules = "own rules"
	SettingModels   = "models"
	SettingApprover = "approver key"
	SettingOnPass   = "on_pass"
	SettingRecord   = "record"
	SettingPerson   = "person"
	SettingKeep     = "keep"
	SettingArchive  = "archive"
)

const signedDomain = "bizra-hook-settings-v1:"

// settingValues has the value of each setting by its name. A setting with its strictest value has "".
type settingValues map[string]string

// withdrawableSettings lists the settings that anybody may set to their strictest value.
func withdrawableSettings() []string {
	return []string{SettingMode, SettingOnPass, SettingRecord, SettingReceiver}
}

// signedSettings is the text that the approver signs.
type signedSettings struct {
	Serial   uint64        `json:"serial"`
	Settings settingValues `json:"settings"`
	Rules    *Policy       `json:"rules"`
	Team     *trustRoot    `json:"team,omitempty"` // with it, the operators' rules count instead of Rules

	file signedFile // zero before the first signature
}

// signedFile is the content of [fileSigned].
type signedFile struct {
	Key       []byte          `json:"key"`
	Signed    json.RawMessage `json:"signed"`
	Signature []byte          `json:"signature"`
	Withdrawn []string        `json:"withdrawn,omitempty"` // settings whose signed value has ended; not signed
}

// parseSigned parses the content of [fileSigned], and applies its withdrawals. It returns nil unless the settings are
// valid and signed by the key in the file. The caller must check that key; see [signedSettings.supersedes].
func parseSigned(data []byte) *signedSettings {
	var signed signedSettings
	file := &signed.file
	if json.Unmarshal(data, file) != nil || len(file.Key) != ed25519.PublicKeySize {
		return nil
	}
	if !ed25519.Verify(file.Key, append([]byte(signedDomain), file.Signed...), file.Signature) {
		return nil
	}
	if json.Unmarshal(file.Signed, &signed) != nil || signed.Rules == nil || signed.Settings == nil {
		return nil
	}
	if signed.strictestConfig(Config{}).withDefaults().Validate() != nil {
		return nil
	}

	// Anybody can write this list, so only the names that anybody may withdraw count.
	file.Withdrawn = slices.DeleteFunc(withdrawableSettings(), func(name string) bool {
		return !slices.Contains(file.Withdrawn, name)
	})
	for _, name := range file.Withdrawn {
		signed.Settings[name] = ""
	}
	return &signed
}

// strictestConfig returns config with the signed nodes, names and retention, and the strictest value of each choice.
func (s *signedSettings) strictestConfig(config Config) Config {
	config.Mode = Enforce
	config.OnPass = PassDefer
	config.Record = RecordDigest
	config.Nodes = strings.Split(s.Settings[SettingNodes], "\n")
	config.Name = s.Settings[SettingName]
	config.Person = s.Settings[SettingPerson]
	config.Keep = s.Settings[SettingKeep]
	config.Archive = s.Settings[SettingArchive]
	return config
}

// supersedes reports whether s is later than old and is signed by the same key. Anything supersedes nil.
func (s *signedSettings) supersedes(old *signedSettings) bool {
	switch {
	case old == nil:
		return true
	case !bytes.Equal(s.file.Key, old.file.Key):
		return false
	case s.Serial != old.Serial:
		return s.Serial > old.Serial
	}

	// Under one signature, settings can only be withdrawn.
	for _, name := range old.file.Withdrawn {
		if !slices.Contains(s.file.Withdrawn, name) {
			return false
		}
	}
	return len(s.file.Withdrawn) > len(old.file.Withdrawn)
}

// signatureCache holds the latest signed settings that a process has seen. They must not be changed.
type signatureCache struct {
	mu     sync.Mutex
	latest *signedSettings
	text   []byte
}

// load returns the latest signed settings of a home, or nil. If no file has them anymore, it writes them again for
// other processes.
func (c *signatureCache) load(dir string) *signedSettings {
	c.mu.Lock()
	defer c.mu.Unlock()

	stored := false
	for _, path := range signedPaths(dir) {
		text, _ := homefile.ReadBounded(path) // another copy may be intact
		if c.latest != nil && bytes.Equal(text, c.text) {
			stored = true
		} else if s := parseSigned(text); s != nil && s.supersedes(c.latest) {
			c.latest = s
			c.text = text
			stored = true
		}
	}

	if c.latest != nil && !stored {
		_ = saveSigned(dir, c.latest.file) // this process still has them
	}
	return c.latest
}

// signedPaths returns the files with the signed settings of a home: a copy outside of the home, if there is a
// directory for that, and the one inside.
func signedPaths(dir string) []string {
	if abs, err := filepath.Abs(dir); err == nil {
		dir = abs
	}
	inside := filepath.Join(dir, fileSigned)
	outsideDir := externalStateDir()
	if outsideDir == "" {
		return []string{inside}
	}
	return []string{filepath.Join(outsideDir, homefile.ShortDigest([]byte(dir))+".json"), inside}
}

// externalStateDir returns the directory that holds a copy of the signed settings of each home, or "" if the user has
// no home directory.
func externalStateDir() string {
	user, err := os.UserHomeDir()
	if err != nil {
		return ""
	}
	return filepath.Join(user, ".local", "state", "bizra")
}

// saveSigned durably writes every copy of a home's signed settings.
func saveSigned(dir string, f signedFile) error {
	for _, path := range signedPaths(dir) {
		err := durable.MkdirAll(filepath.Dir(path), homefile.DirMode)
		if err == nil {
			err = homefile.WriteJSON(path, f, true)
		}
		if err != nil {
			return fmt.Errorf("failed to store the signed settings: %w", err)
		}
	}
	return nil
}

// ForgetSignature deletes the signed settings of a home, so that another key can sign. No service may run.
func ForgetSignature(dir string) (err error) {
	for _, path := range signedPaths(dir) {
		err = errors.Join(err, durable.RemoveIfExists(path))
	}
	return errors.Join(err, os.RemoveAll(externalChainsDir(dir)))
}

// describeFile returns the result of setting for a file's content, or "" if the file does not exist.
func (s *Settings) describeFile(file string, setting func([]byte) string) string {
	text, err := homefile.ReadBounded(s.Path(file))
	if errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return setting(text) // a file that cannot be read counts as empty
}

// ReceiverSetting returns the setting for the text of [FileReceiver].
func ReceiverSetting(text []byte) string {
	var to struct{ URL string }
	_ = json.Unmarshal(text, &to) // the digest covers a damaged file too
	return fmt.Sprintf("%.200s (%s)", to.URL, homefile.ShortDigest(text))
}

// AnnotationOwnName is the annotation of the profile in [FileTeam] that has the workstation's name in its own region.
const AnnotationOwnName = "own_name"

// teamSetting identifies a team by its region, the invitation, and the document at the time of joining. It omits the
// addresses, which change without the user's involvement. data is the file of a connect.Profile.
func teamSetting(data []byte) string {
	var t struct {
		Region      string
		Invitation  string
		Annotations map[string]string
		Document    json.RawMessage
	}
	_ = json.Unmarshal(data, &t) // a damaged file is no team that the approver signed
	var document bytes.Buffer
	_ = json.Compact(&document, t.Document)
	document.WriteString(t.Invitation + " " + t.Annotations[AnnotationOwnName])
	return fmt.Sprintf("region %.80s (%s)", t.Region, homefile.ShortDigest(document.Bytes()))
}

// applySignature replaces s.Config, which is that of the file, by the active configuration. Only [load] calls it.
func (s *Settings) applySignature() {
	s.signed = s.shared.signatures.load(s.Dir)
	if s.signed == nil && homefile.IsMissing(s.ApproverPath()) {
		return
	}

	s.fileValues = s.valuesInFiles()
	if s.signed == nil {
		s.signed = s.implicitSignedSettings()
	}
	s.applyDocuments(s.signed.Settings)

	// While any change of the settings or the rules lacks its signature, the rules are enforced.
	if len(s.changedSettings()) > 0 {
		s.Config = s.signed.strictestConfig(s.Config)
	} else if s.Config.Mode == Observe {
		if s.LacksSignedRules() {
			s.Config.Mode = Enforce
		}
	}
}

// implicitSignedSettings returns the settings that count as signed while the approver key has not signed anything: the
// built-in rules, the strictest or default value of each choice, and the names and nodes in the files. A machine with
// its own region always uses that region.
func (s *Settings) implicitSignedSettings() *signedSettings {
	signed := &signedSettings{Settings: maps.Clone(s.fileValues), Rules: DefaultPolicy()}
	unset := append(withdrawableSettings(), SettingTeam, SettingOwnRules, SettingModels, SettingKeep, SettingArchive)
	for _, name := range unset {
		signed.Settings[name] = ""
	}
	if !homefile.IsMissing(s.Path(dirRegion)) {
		signed.Settings[SettingNodes] = "unix://" + s.Path(fileNodeSocket)
	}
	return signed
}

// valuesInFiles returns the settings in s.Config and in the other files of the home, whether they are signed or not.
func (s *Settings) valuesInFiles() settingValues {
	unless := func(value, strictest string) string {
		if value == strictest {
			return ""
		}
		return value
	}
	approverSetting := func(private []byte) string {
		public, _ := homefile.ReadBounded(s.Path(FileApprover + ".pub")) // a missing file changes the digest
		return "with digest " + homefile.ShortDigest(append(private, public...))
	}

	return settingValues{
		SettingMode:     unless(s.Config.Mode, Enforce),
		SettingOnPass:   unless(s.Config.OnPass, PassDefer),
		SettingRecord:   unless(s.Config.Record, RecordDigest),
		SettingNodes:    strings.Join(s.Config.Nodes, "\n"),
		SettingName:     s.Config.Name,
		SettingPerson:   s.Config.Person,
		SettingKeep:     s.Config.Keep,
		SettingArchive:  s.Config.Archive,
		SettingReceiver: s.describeFile(FileReceiver, ReceiverSetting),
		SettingTeam:     s.team.setting,
		SettingOwnRules: s.ownRules.text,
		SettingModels:   readDocumentSetting(s.Path(FileModels), models.Parse),
		SettingApprover: s.describeFile(FileApprover, approverSetting),
	}
}

// IsProtected reports whether settings need the approver's signature. They do not if the user has never chosen a
// passphrase.
func (s *Settings) IsProtected() bool { return s.signed != nil }

// Change is a setting that differs from what the approver signed.
type Change struct {
	Setting string `json:"setting"`
	Signed  string `json:"signed"` // "" is the default, or none
	Found   string `json:"found"`
}

// changedSettings returns the settings that differ from their signed values and need a signature. It ignores rules.
func (s *Settings) changedSettings() (all []Change) {
	for _, name := range slices.Sorted(maps.Keys(s.fileValues)) {
		signed := s.signed.Settings[name]
		found := s.fileValues[name]
		switch {
		case signed == found || s.isTightened(name):
		case name == SettingOwnRules: // only some of their changes need a signature; see [Settings.UnsignedChanges]
		case IsDocument(name):
			all = append(all, Change{Setting: name, Found: describeDocumentChange(signed, found)})
		default:
			all = append(all, Change{Setting: name, Signed: signed, Found: found})
		}
	}
	return all
}

// isTightened reports whether a setting has gone back to its strictest value, which needs no signature. A deleted
// receiver does not count, unless [Home.Withdraw] names it.
func (s *Settings) isTightened(name string) bool {
	wentBack := s.fileValues[name] == "" && s.signed.Settings[name] != ""
	return wentBack && name != SettingReceiver && slices.Contains(withdrawableSettings(), name)
}

// UnsignedChanges returns the changes that are not active without the approver's signature. policy is the result of
// [Settings.Policy], or nil to ignore the rules.
func (s *Settings) UnsignedChanges(policy *Policy) []Change {
	all := s.changedSettings()
	if policy == nil {
		return all
	}

	add := func(setting string, lost []string) {
		if len(lost) > 0 {
			all = append(all, Change{Setting: setting, Found: "removed or changed: " + strings.Join(lost, ", ")})
		}
	}
	add(SettingRules, policy.missingRules)
	add(SettingOwnRules, policy.missingOwnRules)
	return all
}

// ChangesToSign returns [Settings.UnsignedChanges], plus the person's new rules. Those are already active, but any
// program could remove them until they are signed.
func (s *Settings) ChangesToSign(policy *Policy) []Change {
	all := s.UnsignedChanges(policy)
	if s.ownRulesChanged() && len(policy.missingOwnRules) == 0 {
		all = append(all, Change{Setting: SettingOwnRules, Found: FileRules + " has changed, but no " +
			"rules were removed"})
	}
	return all
}

// teamFile is what [FileTeam] says, whether it is signed or not.
type teamFile struct {
	setting string
	root    *trustRoot // nil if the file is missing or damaged
}

// readTeam reads the file once, so that the approver signs the same trust root that the setting shows.
func (s *Settings) readTeam() (team teamFile) {
	team.setting = s.describeFile(FileTeam, func(text []byte) string {
		if json.Unmarshal(text, &team.root) != nil {
			team.root = nil
		}
		return teamSetting(text)
	})
	return team
}

// Accepts reports whether value is the signed value of a setting, or the home needs no signatures.
func (s *Settings) Accepts(setting, value string) bool {
	return s.signed == nil || s.signed.Settings[setting] == value
}

// IsApprover reports whether a key may sign the settings.
func (s *Settings) IsApprover(public [32]byte) bool {
	return s.signed == nil || s.signed.file.Key == nil || bytes.Equal(s.signed.file.Key, public[:])
}

// ErrOtherApprover indicates that the approver's key was replaced.
var ErrOtherApprover = errors.New("the approver key does not match the key that signed your settings: " +
	"restore approver.key and approver.key.pub from a backup. If the key is lost, run `bizra down`, " +
	"delete both files, and run `bizra up --approver`")

// Sign signs the named settings as they were when the home was last read. The others keep their signed values, so that
// the approver never signs a change by accident. rules are the rules to sign, or nil. The error is [ErrOtherApprover]
// if another key has signed before.
func (h *Home) Sign(key pci.Signer, rules *Policy, names ...string) error {
	if h.signed == nil {
		return errors.New("approver key not found: run `bizra up --approver`")
	}
	public := key.Public()
	if !h.IsApprover(public) {
		return ErrOtherApprover
	}
	if err := h.CheckDocuments(names...); err != nil {
		return err
	}

	// Another process may have signed since this one read the home.
	old := cmp.Or(h.shared.signatures.load(h.Dir), h.signed)
	next := signedSettings{Serial: old.Serial + 1, Settings: maps.Clone(old.Settings), Rules: old.Rules, Team: old.Team}
	if rules != nil {
		next.Rules = cmp.Or(rules.reported, rules)
	}
	if slices.Contains(names, SettingTeam) {
		next.Team = h.team.root
	}
	for _, name := range names {
		next.Settings[name] = h.fileValues[name]
	}

	data, err := json.Marshal(next)
	if err != nil {
		return fmt.Errorf("failed to sign the settings: %w", err)
	}
	signature, err := key.Sign(append([]byte(signedDomain), data...))
	if err != nil {
		return fmt.Errorf("failed to sign the settings: %w", err)
	}

	if err := saveSigned(h.Dir, signedFile{Key: public[:], Signed: data, Signature: signature[:]}); err != nil {
		return err
	}
	return h.Reload()
}

// Withdraw revokes the signed value of each withdrawable setting that is named or is back at its strictest value.
// Weakening them again requires a new signature.
func (h *Home) Withdraw(names ...string) error {
	if h.signed == nil || h.signed.file.Key == nil {
		return nil
	}

	file := h.signed.file
	var withdrawn []string
	for _, name := range withdrawableSettings() {
		if h.isTightened(name) || slices.Contains(names, name) || slices.Contains(file.Withdrawn, name) {
			withdrawn = append(withdrawn, name)
		}
	}
	if len(withdrawn) == len(file.Withdrawn) {
		return nil
	}

	file.Withdrawn = withdrawn
	if err := saveSigned(h.Dir, file); err != nil {
		return err
	}
	return h.Reload()
}

// SignLayer signs the rules after the approver has changed one layer, which written names. The other layer comes from a
// node, which is not trusted. So SignLayer fails if that layer lacks something that was signed before.
func (h *Home) SignLayer(key pci.Signer, rules *Policy, written effect.Layer) error {
	if h.signed == nil {
		return h.Sign(key, rules) // reports the missing approver key
	}

	sameConstitution := rules.Hash == h.signed.Rules.Hash
	for _, lost := range rules.missingFrom(h.signed.Rules) {
		layer, _ := effect.SplitName(lost)
		if sameConstitution {
			layer = effect.RegionLayer // a lost label does not name its layer
		}
		if layer != written {
			return fmt.Errorf("the %s layer has also changed (%s), "+
				"so this machine still applies its signed rules as well: review the change with `bizra hook sign`",
				layer, lost)
		}
	}
	return h.Sign(key, rules)
}
