package userinput

import (
	"cmp"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"scstore"
)

// ErrTemporaryCredentials refuses credentials with a session token.
var ErrTemporaryCredentials = fmt.Errorf("the credentials have a session token, so they would expire and the backups would stop: %w",
	scstore.ErrInvalid)

// credentials has the values of one profile. Tools spell the names in many ways, so only their letters count.
type credentials map[string]string

var noLetter = regexp.MustCompile(`[^a-z]`)

func (c credentials) set(name, value string) {
	c[strings.TrimPrefix(noLetter.ReplaceAllString(strings.ToLower(name), ""), "aws")] = value
}

func (c credentials) keys() (accessKey, secretKey string) {
	return cmp.Or(c["accesskeyid"], c["accesskey"]), cmp.Or(c["secretaccesskey"], c["secretkey"])
}

// S3Credentials reads the keys of a bucket from a file like ~/.aws/credentials, from one that sets environment variables, or from the
// CSV or JSON file that a provider gives with a new key. Of several profiles it takes the one named default. Its errors never
// quote the file. Errors: ErrInvalid.
func S3Credentials(text string) (accessKey, secretKey string, err error) {
	for _, read := range []func(string) credentials{fromJSON, fromCSV, fromProfiles} {
		values := read(text)
		switch accessKey, secretKey = values.keys(); {
		case accessKey == "" || secretKey == "":
		case values["sessiontoken"] != "":
			return "", "", ErrTemporaryCredentials
		default:
			return accessKey, secretKey, nil
		}
	}
	return "", "", fmt.Errorf("want the lines aws_access_key_id = ... and aws_secret_access_key = ..., "+
		"in its only profile or in [default], or a provider's CSV or JSON file with one key: %w", scstore.ErrInvalid)
}

// fromJSON reads an object with the keys, or with one object that has them, as aws iam create-access-key prints it.
func fromJSON(text string) credentials {
	var fields map[string]json.RawMessage
	if json.Unmarshal([]byte(text), &fields) != nil {
		return nil
	}
	for _, wrapper := range []string{"AccessKey", "Credentials"} {
		_ = json.Unmarshal(fields[wrapper], &fields) // if it is no object, the fields stay
	}
	values := credentials{}
	for name, raw := range fields {
		value := ""
		if json.Unmarshal(raw, &value) == nil && value != "" {
			values.set(name, value)
		}
	}
	return values
}

// fromCSV reads a line of names and one line of values. A spreadsheet may have saved it with other separators, and with
// empty rows and columns.
func fromCSV(text string) credentials {
	for _, separator := range ",;\t" {
		r := csv.NewReader(strings.NewReader(text))
		r.Comma, r.FieldsPerRecord = separator, -1
		rows, err := r.ReadAll()
		rows = slices.DeleteFunc(rows, func(row []string) bool {
			line := strings.TrimSpace(strings.Join(row, ""))
			return line == "" || line == "\x1a" || strings.HasPrefix(line, "sep=") // Ctrl-Z ends a file of DOS, and sep= is for Excel
		})
		if len(rows) == 3 && strings.TrimSpace(strings.Join(rows[0][1:], "")) == "" { // Numbers begins with the title of the table
			rows = rows[1:]
		}
		if err != nil || len(rows) != 2 || len(rows[0]) < 2 {
			continue
		}
		values := credentials{}
		for i, name := range rows[0][:min(len(rows[0]), len(rows[1]))] {
			values.set(name, strings.TrimSpace(rows[1][i]))
		}
		return values
	}
	return nil
}

// fromProfiles reads lines of the form NAME = VALUE.
func fromProfiles(text string) credentials {
	profiles, profile := map[string]credentials{}, "default"
	for line := range strings.Lines(text) {
		line = strings.TrimPrefix(strings.TrimSpace(line), "export ")
		if heading, isHeading := strings.CutPrefix(line, "["); isHeading {
			heading, _, _ = strings.Cut(heading, "]")
			profile = strings.TrimSpace(heading)
		} else if name, value, found := strings.Cut(line, "="); found && line[0] != '#' && line[0] != ';' {
			if profiles[profile] == nil {
				profiles[profile] = credentials{}
			}
			profiles[profile].set(name, bareValue(strings.TrimSpace(value)))
		}
	}
	if len(profiles) == 1 {
		return slices.Collect(maps.Values(profiles))[0]
	}
	return profiles["default"]
}

// trailingComment needs a space before it, because some servers allow # and ; in their keys.
var trailingComment = regexp.MustCompile(`\s+[#;].*$`)

// bareValue removes the quotes around a value, and a comment after it.
func bareValue(value string) string {
	for _, quote := range []string{`"`, `'`} {
		if rest, quoted := strings.CutPrefix(value, quote); quoted {
			value, _, _ = strings.Cut(rest, quote)
			return value
		}
	}
	return trailingComment.ReplaceAllString(value, "")
}
