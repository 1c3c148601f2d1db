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

// A mirror records a certificate only with the next entries of its region, so the last one of an idle or lost region is
// only in the cache. But that is the one which shows a reverted region its loss, and up to which a recovery may fetch.

// Save durably writes the certificates of all regions but own to a file.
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

// Load adds the certificates from [CertificateCache.Save] that are valid with the keys in a document. The file may be
// missing.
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
