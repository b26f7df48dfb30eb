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

var pemBoundary = regexp.MustCompile("-----(BEGIN|END) ")

// readPEM returns the text of a source, and a name for messages that does not reveal it. The text may have had a byte order mark or
// indentation, or have been joined from files without a final line end.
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

	// Without NUL bytes, UTF-16 is ASCII. pem.Decode finds a boundary only at the start of a line, and skips all text between blocks.
	text = bytes.ReplaceAll(contents, []byte{0}, nil)
	defer clear(text)
	return pemBoundary.ReplaceAll(text, []byte("\n$0")), name, err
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
