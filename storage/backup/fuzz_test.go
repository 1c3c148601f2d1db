package backup

import (
	"encoding/json"
	"errors"
	"os"
	"testing"

	"github.com/bizra/bizra/consensus/attachmentstore"
	"github.com/bizra/bizra/sdk/go/audit"
)

// FuzzCertificates checks that a page of certificates is refused, or is sorted and survives encoding.
func FuzzCertificates(f *testing.F) {
	f.Add([]byte(`{"certificates":[{"size":3,"note":"a"},{"size":9,"note":"b"}]}`))
	f.Add([]byte(`{"certificates":[{"size":9,"note":"a"},{"size":3,"note":"b"}],"next":3}`))
	f.Add([]byte(`{}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		page, err := parseCertificates(text)
		if err != nil {
			return
		}

		for i := range page.Certificates {
			if size := page.Certificates[i].Size; size < 1 || i > 0 && size <= page.Certificates[i-1].Size {
				t.Fatalf("%+v is not sorted", page.Certificates)
			}
		}

		again, err := json.Marshal(page)
		if err != nil {
			t.Fatal(err)
		}
		if second, err := parseCertificates(again); err != nil || len(second.Certificates) != len(page.Certificates) {
			t.Fatalf("%q is read as %+v, %v", again, second, err)
		}
	})
}

// FuzzFiles checks that a bundle of two entries and the other files are refused or usable, whatever their files
// contain.
func FuzzFiles(f *testing.F) {
	f.Add([]byte("\x00\x01a\x00\x02bc"))
	f.Add(Compress([]byte("\x00\x01a\x00\x02bc")))
	f.Add([]byte(`null`))
	f.Add([]byte(`{"first":512,"first_hash":256}`))
	f.Add([]byte(`[{"Session":"s","Index":7}]`))
	f.Fuzz(func(t *testing.T, text []byte) {
		d := Dir(t.TempDir())
		if err := errors.Join(os.MkdirAll(d.path("tile/entries/000.p"), dirMode), os.WriteFile(d.path("tile/entries/000.p/2"), text, 0o600),
			os.WriteFile(d.path(startName), text, 0o600),
			os.WriteFile(d.path(erasuresName), text, 0o600)); err != nil {
			t.Fatal(err)
		}

		if start, err := d.Start(); err == nil && (start.FirstHash < 0 || start.First < start.FirstHash) {
			t.Fatalf("%q is read as %+v", text, start)
		}
		if list, err := d.laterErasures(); err == nil {
			attachmentstore.InspectBackup(d.AttachmentDir(), list, nil)
		}

		// The fuzzer hardly finds a valid checksum, so other input is compressed for it.
		if _, err := d.tile(audit.EntriesTile(0, 2)); err != nil {
			if err := os.WriteFile(d.path("tile/entries/000.p/2"), Compress(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		visited := 0
		if err := d.eachEntry(t.Context(), 0, 2, func(int64, []byte) error { visited++; return nil }); (err == nil) != (visited == 2) {
			t.Fatalf("%d of 2 entries were read: %v", visited, err)
		}
	})
}
