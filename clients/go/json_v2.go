//go:build goexperiment.jsonv2

package ticketing

import (
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
)

// MarshalJSONTo writes the fields for encoding/json/v2, which refuses a bare duration.
func (i Inspection) MarshalJSONTo(to *jsontext.Encoder) error {
	type fields Inspection
	return marshalWithDurations(to, fields(i))
}

// MarshalJSONTo writes the fields for encoding/json/v2, which refuses a bare duration.
func (h Holder) MarshalJSONTo(to *jsontext.Encoder) error {
	type fields Holder
	return marshalWithDurations(to, fields(h))
}

// marshalWithDurations leaves the work to an encoder that can write durations, as encoding/json's
// can. A struct that embeds the value then keeps its own fields.
func marshalWithDurations(to *jsontext.Encoder, fields any) error {
	if canWrite, _ := json.GetOption(to.Options(), jsonv1.FormatDurationAsNano); canWrite {
		return errors.ErrUnsupported
	}
	text, err := jsonv1.Marshal(fields)
	if err != nil {
		return err
	}
	return to.WriteValue(text)
}
