package wasm

import (
	"bytes"
	"encoding/asn1"
	"encoding/pem"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// pemBytesMax limits certificates and keys.
const pemBytesMax = 4 << 20

// pemTextPrefix begins a source that is PEM text and not a path.
const pemTextPrefix = "\x01"

// pemJoint matches a line in which one block ends and the next begins, as after `cat` of a file without a final line end.
var pemJoint = regexp.MustCompile(`(?m)^(-----END .*?)(-----BEGIN )`)

// readPEM returns the text of a source in the strict form that pem.Decode requires, and a name for messages that does not reveal
// it. It follows the rules of src/net/tls/pem.rs, so that a file means the same with and without cgo.
func readPEM(source, option string) (text []byte, name string, err error) {
	var contents []byte
	if given, isText := strings.CutPrefix(source, pemTextPrefix); isText {
		contents, name = []byte(given), option
	} else {
		name = source
		contents, err = readFile(source, pemBytesMax+1)
	}
	defer clear(contents)
	if len(contents) > pemBytesMax {
		return nil, name, fmt.Errorf("it is larger than %d MiB", pemBytesMax>>20)
	}

	// PEM is ASCII. Without the other bytes, byte order marks are gone, and UTF-16 has become ASCII too.
	ascii := slices.DeleteFunc(contents, func(b byte) bool { return b == 0 || b >= 0x80 })
	lines := bytes.FieldsFunc(ascii, func(r rune) bool { return r == '\r' || r == '\n' })
	for i, line := range lines {
		lines[i] = bytes.TrimSpace(line)
	}
	trimmed := bytes.Join(lines, []byte("\n"))
	defer clear(trimmed)
	return pemJoint.ReplaceAll(trimmed, []byte("$1\n$2")), name, err
}

func isEncrypted(key []byte) bool {
	return bytes.Contains(key, []byte("-BEGIN ENCRYPTED")) || bytes.Contains(key, []byte("Proc-Type: 4,ENCRYPTED"))
}

// trustedCertificate returns the certificate in a block of a CA file, or nil if it has none that may vouch for servers.
func trustedCertificate(block *pem.Block) []byte {
	if block.Type == "CERTIFICATE" {
		return block.Bytes
	}

	// OpenSSL appends the permitted and the rejected uses. System bundles list distrusted authorities in this way.
	var certificate asn1.RawValue
	var uses struct {
		Permitted []asn1.ObjectIdentifier `asn1:"optional"`
		Rejected  []asn1.ObjectIdentifier `asn1:"optional,tag:0"`
	}
	settings, err := asn1.Unmarshal(block.Bytes, &certificate)
	if err == nil && len(settings) > 0 {
		_, err = asn1.Unmarshal(settings, &uses)
	}

	excludesServers := includesServerAuth(uses.Rejected) || uses.Permitted != nil && !includesServerAuth(uses.Permitted)
	if block.Type != "TRUSTED CERTIFICATE" || err != nil || excludesServers {
		return nil
	}
	return certificate.FullBytes
}

// includesServerAuth looks for serverAuth and anyExtendedKeyUsage of RFC 5280 §4.2.1.12.
func includesServerAuth(uses []asn1.ObjectIdentifier) bool {
	return slices.ContainsFunc(uses, func(use asn1.ObjectIdentifier) bool {
		return use.String() == "1.3.6.1.5.5.7.3.1" || use.String() == "2.5.29.37.0"
	})
}
