using System.Text.RegularExpressions;

namespace Ticketing.AspNetCore;

/// <summary>The settings of <c>AddTicketing</c>.</summary>
public sealed class TicketingOptions
{
    /// <summary>The name of the configuration section, the meter and the activity source.</summary>
    public const string Name = "Ticketing";

    /// <summary>Matches a URL with a user, a query or a fragment. An @ in a socket's path is none of these.</summary>
    private const string UrlWithPassword = "(?s)^(?>(?<scheme>[^:/@?#]*://)?)(?:(?!/).*?(?<mark>@)|.*?(?<mark>[?#])).*";

    private string? url;

    /// <summary>The servers' URL, from <c>Ticketing:Url</c>. Default: the environment variable <c>TICKETING_URL</c>, or
    /// else <c>ticketing://127.0.0.1:5225</c>.</summary>
    /// <remarks>The client refuses a URL with a user, a query or a fragment. Such a URL may contain a password, so this
    /// property masks it.</remarks>
    public string? Url
    {
        get => url;
        set => url = value == null ? null : Regex.Replace(value, UrlWithPassword, "${scheme}***${mark}***");
    }

    /// <summary>The client's settings, from the rest of the section, such as <c>Ticketing:Secret</c> and
    /// <c>Ticketing:Defaults:Lease</c>.</summary>
    public ClientOptions Client { get; } = new();
}
