package settings

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/internal/usertext"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// Settings is what was active in a home at one moment. It must not be changed, and is safe for concurrent use.
// The agents' keys and the region's rules are not part of the value: their methods read the files.
type Settings struct {
	Dir    string
	Config Config // without changes that lack the approver's signature

	signed     *signedSettings // nil if the user has no approver key
	fileValues settingValues   // in the files; nil without an approver key
	team       teamFile
	ownRules   layerFile
	documents
	secret []byte
	stamps []homefile.Stamp // of the files before they were read; only in the results of Current

	shared *sharedState
}

// sharedState is shared by all Settings that come from one [Open].
type sharedState struct {
	signatures signatureCache
	policies   policyCache
	chain      chainCache
	layers     layerCache
	keys       homefile.Cache[*pci.PrivateKey]
	latest     atomic.Pointer[Settings] // that [Settings.Current] may return again
	settleTime time.Duration            // [homefile.SettleTime], except in tests

	regionClient   *http.Client // of a container; see [OpenStandalone]
	invitationRoot *trustRoot   // of a container
	callKey        []byte       // of a container
	keysMu         sync.Mutex   // held while [Settings.AddAgent] counts and adds keys
}

// load reads the settings of a home, which it creates if necessary, and applies the approver's signature.
func load(dir string, common *sharedState) (*Settings, error) {
	loaded := &Settings{Dir: dir, shared: common}
	data, err := homefile.ReadOwn(loaded.Path(FileConfig))

	// A directory may begin with only a configuration. But a secret that has been used is not replaced silently.
	onlyConfig := err == nil && homefile.IsMissing(loaded.Path(FileSecret)) &&
		homefile.IsMissing(loaded.Path(FileStore))
	if errors.Is(err, fs.ErrNotExist) || onlyConfig {
		if err := createHome(dir); err != nil {
			return nil, err
		}
		data, err = homefile.ReadOwn(loaded.Path(FileConfig))
	}
	if err != nil {
		return nil, fmt.Errorf("failed to read the configuration: %w", err)
	}

	if loaded.Config, err = parseConfig(data); err != nil {
		return nil, fmt.Errorf("%s: %w: fix the file, or delete it and run `bizra up`", loaded.Path(FileConfig), err)
	}
	if loaded.secret, err = readSecret(loaded.Path(FileSecret)); err != nil {
		return nil, fmt.Errorf("%w: restore the file from a backup, or run `bizra up`", err)
	}

	loaded.team = loaded.readTeam()
	rules, err := homefile.ReadBounded(loaded.Path(FileRules))
	loaded.ownRules = newLayerFile(usertext.Decode(rules), err)
	loaded.applySignature()
	if !loaded.IsProtected() {
		loaded.applyDocuments(loaded.valuesInFiles())
	}

	// A container has no person, so only its agent can have written another mode into the file.
	if common.invitationRoot != nil {
		loaded.Config.Mode = Enforce
	}
	return loaded, nil
}

// Current returns the settings that are active now. If it returns the same pointer as before, neither they nor the
// rules have changed.
func (s *Settings) Current() (*Settings, error) {
	settled := time.Now().Add(-s.shared.settleTime).UnixNano()

	// The stamps are taken first, so that the next call notices a change while the files are read.
	stamps := s.readStamps()
	if latest := s.shared.latest.Load(); latest != nil && slices.Equal(latest.stamps, stamps) {
		return latest, nil
	}

	loaded, err := load(s.Dir, s.shared)
	if err != nil {
		return nil, err
	}
	loaded.stamps = stamps

	// Cache the result only if no file has just changed, because a second change might leave its stamp the same.
	justChanged := slices.ContainsFunc(stamps, func(file homefile.Stamp) bool { return file.Changed > settled })
	if !justChanged {
		s.shared.latest.Store(loaded)
	}
	return loaded, nil
}

// Path returns the path of a file in the home.
func (s *Settings) Path(parts ...string) string {
	return filepath.Join(append([]string{s.Dir}, parts...)...)
}

// Connect returns a client for the nodes of the configuration. It sets cfg.URLs.
func (s *Settings) Connect(cfg client.Config) *client.Client {
	cfg.URLs = s.Nodes()
	if s.shared != nil && s.shared.regionClient != nil {
		cfg.HTTPClient = s.shared.regionClient
	}

	cfg.UserAgent = cmp.Or(cfg.UserAgent, "bizra-hook")
	cfg.Keys = s.Keys
	cfg.Token = cmp.Or(cfg.Token, tokenFor(cfg.URLs))
	c, err := client.New(cfg)
	if err != nil {
		panic(err) // Open and Configure have checked the URLs
	}
	return c
}

// ApproverPath returns the path of the user's approver key; see package internal/keyfile.
func (s *Settings) ApproverPath() string { return s.Path(FileApprover) }

// ID returns a short name of this home for session ids in the ledger.
func (s *Settings) ID() string { return s.KeyedDigest("home", "")[:8] }

// KeyedDigest returns a digest that only this home can compute. Equal texts have equal digests.
func (s *Settings) KeyedDigest(domain, text string) string {
	return hex.EncodeToString(mac(s.secret, []byte("bizra-hook-"+domain+":"+text)))
}

// CallSalt returns a keyed digest of a call. The instances of an agent get the same, and nobody else can guess it.
func (s *Settings) CallSalt(call []byte) [32]byte {
	key := s.secret
	if len(s.shared.callKey) > 0 {
		key = s.shared.callKey
	}
	return [32]byte(mac(key, append([]byte("bizra-call:"), call...)))
}

// ConversationTag returns what the ledger has in place of a conversation's name.
func (s *Settings) ConversationTag(name string) string {
	tag := s.CallSalt([]byte("conversation " + name))
	return hex.EncodeToString(tag[:16])
}

// Glob returns the paths of the files in the home that match a pattern.
func (s *Settings) Glob(pattern ...string) []string {
	files, _ := fs.Glob(os.DirFS(s.Dir), filepath.Join(pattern...)) // the patterns are valid
	for i := range files {
		files[i] = s.Path(files[i])
	}
	return files
}

// readStamps returns the stamps of all files that the settings and the rules depend on.
func (s *Settings) readStamps() []homefile.Stamp {
	paths := signedPaths(s.Dir)
	for _, name := range [...]string{
		FileConfig, FileSecret, FilePolicy, FileBuiltIn, FileApprover, FileApprover + ".pub", FileReceiver, FileTeam,
		FileRules, FileModels,
	} {
		paths = append(paths, s.Dir+"/"+name)
	}

	stamps := make([]homefile.Stamp, len(paths), len(paths)+1)
	for i, path := range paths {
		stamps[i] = homefile.StampOf(path)
	}

	// Of the region's directory, only its presence counts.
	return append(stamps, homefile.Stamp{Err: unix.Access(s.Path(dirRegion), unix.F_OK)})
}
