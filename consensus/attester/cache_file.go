package attester

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/bizra/bizra/consensus/attest"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
)

// Save durably writes the latest certificates of all regions except own to a file.
//
// This node's mirror of a region's ledger stores a certificate only with the next entries, so the last certificate of
// an idle or lost region is only in the cache. But that is the one which proves to a region that runs from old copies
// of its disks that it has lost entries, and up to which a recovery may fetch the ledger (docs/spec/safety.md, "Old
// disks").
func (c *CertificateCache) Save(path, own string) error {
	notes := map[string]string{}

	c.mu.Lock()
	for region, cert := range c.latest {
		if region != own {
			notes[region] = string(cert.Note)
		}
	}
	c.mu.Unlock()

	data, err := json.Marshal(notes)
	if err != nil {
		return err
	}
	return durable.Replace(path, data)
}

// Load adds the certificates in a file from [CertificateCache.Save] to the cache. It skips those that are not valid
// under the keys in doc. A missing file is not an error.
func (c *CertificateCache) Load(path string, doc *federation.Document) error {
	data, err := os.ReadFile(path) //nolint:gosec // the caller names the file
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	var notes map[string]string
	if err := json.Unmarshal(data, &notes); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}

	for region, note := range notes {
		// The region may have new keys by now, or have left.
		if cp, err := certificate.VerifyKeys([]byte(note), doc, region); err == nil {
			c.Add(attest.NewCertificate{Origin: region, Size: cp.Size, Note: []byte(note)})
		}
	}
	return nil
}
