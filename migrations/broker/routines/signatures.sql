-- queen.error_signature_with_codes must agree with SignatureOf in broker/store: in the first 512 characters of an error, it
-- replaces the ids, and the numbers other than status codes. chr(2) marks a status code between the steps.
-- Filters also accept queen.error_signature, which replaces status codes too, for scripts and redrives from earlier releases.
CREATE OR REPLACE FUNCTION queen.error_signature_with_codes(p_error text) RETURNS text
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    v_text text COLLATE "C" := queen.cut_text(p_error, 512);
BEGIN
    v_text := regexp_replace(v_text, '\y(?:[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}|0x[0-9a-fA-F]+|[0-9a-fA-F]{16,})\y|\u0002', '<id>', 'g');
    v_text := regexp_replace(v_text,
        '\y((?:https?(?:/[0-9.]{1,3}| ?error)?|(?:http_?)?status|(?:status|error|exit|response)?_?code|errno|sqlstate)[ :="''#(]{0,4})([0-9]+)\y'
        '|\y((?:returned|responded(?: with)?) )([0-9]+(?:$|[:;)]))', '\1\3' || chr(2) || '\2\4', 'gi');
    v_text := regexp_replace(v_text,
        '\y([0-9]+:? \(?(?:bad request|unauthorized|payment required|forbidden|not found|method not allowed|'
        'request timeout|conflict|gone|unprocessable|too many requests|client error|(?:internal )?server error|not implemented|bad gateway|'
        'service unavailable|gateway time-?out))\y', chr(2) || '\1', 'gi');
    v_text := regexp_replace(v_text, '\u0002+[0-9]{6,}', '<id>', 'g');
    RETURN replace(regexp_replace(v_text, '(?<![0-9\u0002])[0-9]+', '<n>', 'g'), chr(2), '');
END
$$;
