package api

import (
	"encoding/json"
	"net/http"
	"strconv"

	"github.com/bizra/bizra/protocol/entry"
)

// getAdoption handles GET /v1/federation/adoptions/{id}. It returns a version of the federation document with the
// signatures that activated it, encoded as in a bundle. A login uses these to follow document changes.
func getAdoption(v view, a args) (canonical json.RawMessage, err error) {
	version, _ := strconv.ParseInt(a["id"], 10, 64) // a number that is out of range matches no version
	err = v.Documents().Adoptions(func(adopted *entry.Adoption) bool {
		if adopted.Version == version {
			canonical = adopted.AppendCanonical(nil)
		}

		// Adoptions come latest first, so continue only while they are later than the requested one.
		return adopted.Version > version
	})
	if err == nil && canonical == nil {
		return nil, failf(http.StatusNotFound, "This region has not adopted version %d of the federation document.",
			version)
	}
	return canonical, err
}
