package settings

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/models"
)

// A document is a YAML file of the home that the person writes. The approver signs its content and not a digest, so
// that it stays active if the file is changed or deleted.

// documents has the active documents.
type documents struct {
	models    *models.Config
	modelsErr error // only without an approver key; it stops the gateway, but no hook
}

// IsDocument reports whether a setting is the content of a file. Its [Change] then lists the entries that differ.
func IsDocument(setting string) bool {
	return setting == SettingOwnRules || setting == SettingModels
}

// readDocumentSetting returns a file's content as JSON, "" if it has none, or the text of an error.
func readDocumentSetting[T any](path string, parse func([]byte) (T, error)) string {
	var content T
	text, err := homefile.ReadBounded(path)
	if err == nil {
		content, err = parse(text)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Sprintf("fix %s: %v", path, err)
	}
	if setting := string(homefile.Marshal(content)); setting != "null" && setting != "{}" {
		return setting
	}
	return ""
}

// decodeDocument decodes a result of [readDocumentSetting] into content. A setting that is not JSON is returned as the
// error.
func decodeDocument(setting string, content any) error {
	if json.Unmarshal([]byte(cmp.Or(setting, "{}")), content) != nil {
		return errors.New(setting)
	}
	return nil
}

// applyDocuments decodes the documents among some setting values, and makes them the active ones.
func (s *Settings) applyDocuments(from settingValues) {
	s.documents = documents{models: &models.Config{}}
	s.modelsErr = decodeDocument(from[SettingModels], s.models)
}

// Models returns the active content of [FileModels]. The caller must not change it.
func (s *Settings) Models() (*models.Config, error) {
	now, err := s.Current()
	if err != nil {
		return nil, err
	}
	return now.models, now.modelsErr
}

// CheckDocuments returns the errors in the files of the named settings. Call it before you ask for the passphrase.
func (s *Settings) CheckDocuments(names ...string) (err error) {
	if slices.Contains(names, SettingModels) {
		err = decodeDocument(s.fileValues[SettingModels], new(any))
	}
	if slices.Contains(names, SettingOwnRules) {
		err = errors.Join(err, s.checkOwnRules())
	}
	return err
}

// documentEntries returns the JSON value of each entry of a document, by a human-readable name such as `"gpu" in
// backends`.
func documentEntries(setting string) (map[string]string, error) {
	var top map[string]json.RawMessage
	err := decodeDocument(setting, &top)
	entries := map[string]string{}
	for key, value := range top {
		var section map[string]json.RawMessage
		// A value that is not an object is a single entry.
		if json.Unmarshal(value, &section) != nil {
			entries[fmt.Sprintf("%q", key)] = string(value)
		}
		for entry, value := range section {
			entries[fmt.Sprintf("%q in %s", entry, key)] = string(value)
		}
	}

	return entries, err
}

// describeDocumentChange describes the entries that differ between two values of a setting, one in each line.
func describeDocumentChange(signed, found string) string {
	was, _ := documentEntries(signed)
	now, err := documentEntries(found)
	if err != nil {
		return found // the text of an error; see [readDocumentSetting]
	}

	var lines []string
	for entry, value := range now {
		if was[entry] != value {
			lines = append(lines, entry+" is "+value)
		}
		delete(was, entry)
	}

	for entry := range was {
		lines = append(lines, entry+" was removed")
	}

	slices.Sort(lines)
	return strings.Join(lines, "\n")
}
