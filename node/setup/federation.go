package setup

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/bizra/bizra/governance/constitution"
	"github.com/bizra/bizra/governance/market"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/usage"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/userfile"
)

// Directories of the keys that [Federation.Write] keeps apart from the data directories.
const (
	DirOperators = "operators"
	DirRecovery  = "recovery"
)

const (
	dirMode  = 0o700
	fileMode = 0o600
)

// Topology describes the regions to create.
type Topology struct {
	Voters          int
	Operators       int
	OperatorsNeeded int                 // number of operators that must sign a change
	Recovery        bool                // add a recovery key
	Addresses       map[string][]string // by the name of a voter, such as eu-1
	Market          *market.Rules       // nil for none
}

// Federation has new regions that are not written to disk yet.
type Federation struct {
	Document *federation.Document
	Keys     map[string]*pci.PrivateKey // of operators, their logins and for recovery, by file name
	dataDirs []plannedDataDir
}

// NewFederation bootstraps a federation.
func NewFederation(
	name string, law *constitution.Constitution, shape Topology, regions ...string,
) (*Federation, error) {
	return shape.addTo(&federation.Document{Version: 1, Name: name, Constitution: *law}, regions)
}

// NewOpenFederation bootstraps a federation with the built-in constitution that registers unknown agents. Its regions
// have one operator each.
func NewOpenFederation(name string, shape Topology, regions ...string) (*Federation, error) {
	law, err := constitution.Default()
	if err != nil {
		return nil, err
	}
	law.Limits.OpenRegistration = true
	shape.Operators = 1
	return NewFederation(name, law, shape, regions...)
}

// addTo creates regions with all their keys, adds them to a document, and checks the result.
func (s Topology) addTo(doc *federation.Document, names []string) (*Federation, error) {
	f := &Federation{Document: doc, Keys: map[string]*pci.PrivateKey{}}
	for _, name := range slices.Sorted(slices.Values(names)) {
		doc.Regions = append(doc.Regions, f.newRegion(s, name))
	}

	for voter := range s.Addresses {
		if nodes := f.Nodes(); len(nodes) > 0 && !slices.Contains(nodes, voter) {
			return nil, usage.Errorf("--address: unknown node %q: the nodes are named %s and so on", voter, nodes[0])
		}
	}

	return f, usage.Mark(doc.Check())
}

// newRegion returns a region for the federation document. It makes all of the region's keys, and adds its key files and
// its voters' data directories to f.
func (f *Federation) newRegion(shape Topology, name string) federation.Region {
	addKey := func(dir, name string) federation.Key {
		key := newKey()
		f.Keys[filepath.Join(dir, name+".key")] = key
		return key.Public()
	}

	logKey := newKey()
	cosignKey := newKey()
	region := federation.Region{
		Name:            name,
		LogKey:          logKey.Public(),
		CosignKey:       cosignKey.Public(),
		OperatorsNeeded: int64(shape.OperatorsNeeded),
		Market:          shape.Market,
	}

	for i := range shape.Operators {
		file := name
		if shape.Operators > 1 {
			// Operators get letters, because nodes have numbers.
			file = fmt.Sprintf("%s-%c", name, 'a'+i)
		}

		login := federation.Login{Operator: addKey(DirOperators, file), Key: addKey(DirOperators, file+".login")}
		region.Operators = append(region.Operators, login.Operator)
		region.Logins = append(region.Logins, login)
	}

	slices.SortFunc(region.Operators, federation.Key.Compare)
	if shape.Recovery {
		region.RecoveryKey = addKey(DirRecovery, name)
	}

	for i := range shape.Voters {
		voter := fmt.Sprintf("%s-%d", name, i+1)
		key := newKey()
		region.Voters = append(region.Voters, federation.Voter{
			Name:      voter,
			NodeKey:   key.Public(),
			Addresses: shape.Addresses[voter],
		})
		keys := map[string]*pci.PrivateKey{
			datadir.FileNodeKey:   key,
			datadir.FileLogKey:    logKey,
			datadir.FileCosignKey: cosignKey,
		}

		f.dataDirs = append(f.dataDirs, plannedDataDir{
			datadir.Identity{Version: datadir.FormatVersion, Name: voter, Region: name, Role: datadir.RoleVoter},
			keys,
		})
	}

	return region
}

// newKey returns a new key. Go's source of randomness never fails.
func newKey() *pci.PrivateKey {
	key, err := pci.GenerateKey()
	if err != nil {
		panic(err)
	}
	return key
}

// Nodes returns the names of the new voters. They are also the names of their data directories.
func (f *Federation) Nodes() (names []string) {
	for _, h := range f.dataDirs {
		names = append(names, h.Name)
	}
	return names
}

// Write fills a new or empty directory with the document, the keys, and a data directory for each new voter.
func (f *Federation) Write(dir string) error {
	return fillNewDir(dir, func() error {
		for _, h := range f.dataDirs {
			if err := h.write(filepath.Join(dir, h.Name), f.Document); err != nil {
				return err
			}
		}
		return errors.Join(saveKeys(dir, f.Keys),
			userfile.WriteDocument(filepath.Join(dir, datadir.FileDocument), f.Document))
	})
}

// WriteFirstDataDir writes only the data directory of the first voter. It is for a federation of one node whose
// operator has a key already.
func (f *Federation) WriteFirstDataDir(dir string) error { return f.dataDirs[0].write(dir, f.Document) }

// plannedDataDir is the data directory of a node before it is written.
type plannedDataDir struct {
	datadir.Identity
	keys map[string]*pci.PrivateKey // by file name
}

func (h *plannedDataDir) write(dir string, doc *federation.Document) error {
	identity, err := json.Marshal(h.Identity)
	err = errors.Join(err, saveKeys(dir, h.keys),
		durable.Create(filepath.Join(dir, datadir.FileDocument), append(doc.Canonical(), '\n'), fileMode),
		durable.Create(filepath.Join(dir, datadir.FileNode), append(identity, '\n'), fileMode))
	if err == nil && h.Role == datadir.RoleVoter { // an unfinished directory must not bootstrap a region
		err = durable.Create(filepath.Join(dir, datadir.FileBootstrap), []byte(datadir.BootstrapText), fileMode)
	}
	if err != nil {
		return fmt.Errorf("create data directory for %s: %w", h.Name, err)
	}
	return nil
}

// saveKeys writes keys to new files below a directory, and creates the directories that are missing.
func saveKeys(dir string, keys map[string]*pci.PrivateKey) error {
	for name, key := range keys {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), dirMode), userfile.SaveKey(key, path)); err != nil {
			return err
		}
	}
	return nil
}
