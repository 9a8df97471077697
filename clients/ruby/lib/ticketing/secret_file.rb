# frozen_string_literal: true

module Ticketing
  # Reads the first secret of a file in the server's format, which `spec/secret-files.txt` defines.
  # No message shows anything from the file.
  class SecretFile
    include Opaque

    CAUSES = {
      'empty' => 'it contains no secret',
      'nul' => 'a secret must not contain NUL; save the file as UTF-8',
      'hash' => 'it could be a comment or a secret; for a comment, put a space after the #',
      'utf-8' => 'it is not valid UTF-8; save the file as UTF-8',
      'tab' => 'it contains a tab; put one space between the name and the secret',
      'invisible' => 'it contains an invisible character, such as a no-break space; remove it',
      'space' => 'there is an extra space before or after the secret; remove it',
      'comment' => 'it seems to end with a comment; put the comment on a line that starts with `# `',
      'assignment' => 'it looks like the assignment of a variable; write only the secret',
      'quotes' => 'the secret is in quotes; remove them',
      'name' => 'the part before the space must be a name of 1 to 32 characters (A-Z a-z 0-9 . _ -)',
      'length' => "a secret must have 1 to #{Constants::SECRET_BYTES_MAX} bytes",
      'order' => 'the first word could be a name or the secret; write `name secret`, without a note',
      'twice' => 'an earlier line has the same name (a secret without a name is called `default`)'
    }.freeze
    EXACT_HINT = '. To use a secret exactly as it is written, write `NAME:exact SECRET`'
    # A first word of this length may itself be a secret.
    SECRET_LIKE_BYTES = 16
    SKIPPED = /\A[ \t]*(?:#*\z|#.*[ \t])/n
    INVISIBLE = /[\u0001-\u001f\u007f-\u00a0\u00ad\u1680\u2000-\u200f\u2028-\u202f\u205f-\u206f\u3000\ufeff]/
    ASSIGNMENT = /\A(?:export |[^ ]* = |[^=]*(?i:secret|token)=|TICKETING_[^ =]*=)/n
    QUOTED = /\A(["'`]).*\1\z/n
    CURLY_QUOTE = /\A\xe2\x80[\x98-\x9f]/n

    # The last good secret.
    attr_reader :secret

    def initialize(path)
      @file = SettingFile.new('TICKETING_SECRET_FILE', path, Constants::SECRET_FILE_BYTES_MAX)
      read_again
    end

    def to_s
      @file.to_s
    end

    # Updates {#secret}. Raises InvalidArgumentError if the file can't be used.
    def read_again
      @secret = first_secret
    end

    private

    def first_secret
      entries = lines.each_with_index.filter_map do |line, index|
        refuse('nul', index + 1) if line.include?("\0")
        [line.sub(/\A +/n, ''), index + 1] unless line.match?(SKIPPED)
      end
      refuse('empty') if entries.empty?
      secrets = entries.each_with_object({}) do |(entry, number), found|
        name, secret = parse(entry, number, entries.one?)
        refuse('twice', number) if found.key?(name)
        found[name] = secret
      end
      secrets.values.first
    end

    def lines
      data = @file.read
      refuse('utf-8') unless String.new(data, encoding: Encoding::UTF_8).valid_encoding?
      data.delete_prefix("\uFEFF".b).split(/\r\n|\r|\n/n)
    rescue SystemCallError => e
      raise InvalidArgumentError, "#{@file} can't be read: #{@file.explain(e)}"
    end

    def parse(entry, number, alone)
      name, space, secret = entry.partition(' ')
      exact = name.delete_suffix!(':exact')
      if !exact && space.empty?
        name = 'default'
        secret = entry
      end
      cause = ambiguity(entry, secret, alone) unless exact
      refuse(cause, number, EXACT_HINT) if cause
      refuse('name', number) unless name.match?(/\A[A-Za-z0-9._-]{1,32}\z/n)
      refuse('length', number) unless secret.bytesize.between?(1, Constants::SECRET_BYTES_MAX)
      may_be_note = secret.bytesize < SECRET_LIKE_BYTES || secret.include?(' ')
      refuse('order', number, EXACT_HINT) if !exact && may_be_note && name.bytesize >= SECRET_LIKE_BYTES
      [name, secret]
    end

    # Returns the reason why an entry could mean two secrets, if there is one.
    def ambiguity(entry, secret, alone)
      text = entry.dup.force_encoding(Encoding::UTF_8)
      {
        'hash' => entry.start_with?('#') && !alone,
        'tab' => entry.include?("\t"),
        'invisible' => text.match?(INVISIBLE),
        'space' => entry.end_with?(' ') || secret.start_with?(' '),
        'comment' => entry.match?(%r{ (?:#|// |; )}n),
        'assignment' => entry.match?(ASSIGNMENT),
        'quotes' => entry.match?(QUOTED) || secret.match?(QUOTED) || secret.match?(CURLY_QUOTE)
      }.key(true)
    end

    def refuse(cause, number = nil, hint = '')
      raise InvalidArgumentError, "#{@file}#{", line #{number}" if number}: #{CAUSES[cause]}#{hint}"
    end
  end
end
